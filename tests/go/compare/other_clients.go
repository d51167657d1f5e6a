package main

// The clients of pairs, apart from those of locks.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	gatewayTimeout  = 2 * time.Second
	gatewayAttempts = 3
)

// gateway starts short-lived programs that use the JSON gateway, at each member in turn. They know
// nothing of gRPC's codes. All try another member if they get no answer, and half of them also
// after a status of 500 or more.
func gateway(r *run) func(context.Context) {
	lease := r.admin.grant(600)
	calls := []struct{ path, body string }{
		{"kv/put", `{"key": "a2V5"}`},
		{"kv/range", `{"key": "a2V5"}`},
		{"kv/txn", `{"success": [{"request_put": {"key": "a2V5"}}]}`},
		{"lease/keepalive", fmt.Sprintf(`{"ID": "%d"}`, lease)},
		{"lease/grant", `{"TTL": 60}`},
	}
	web := &http.Client{Timeout: gatewayTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	program := func(member int, path, body string, leavesAfter5xx bool) (err error) {
		for range gatewayAttempts {
			var status int
			if status, err = post(web, r.Endpoints[member]+"/v3/"+path, body); err == nil {
				return nil
			}
			if status == 0 || status >= 500 && leavesAfter5xx {
				member = (member + 1) % len(r.Endpoints)
			}
			time.Sleep(100 * time.Millisecond)
		}
		return err
	}
	return func(ctx context.Context) {
		var programs sync.WaitGroup
		defer programs.Wait()
		for n := 0; pause(ctx, 60*time.Millisecond); n++ {
			programs.Go(func() {
				member, turn := n%len(r.Endpoints), n/len(r.Endpoints)
				call := calls[turn%len(calls)]
				if err := program(member, call.path, call.body, turn%2 == 0); err != nil {
					r.lose(fmt.Sprintf("failed programs of the gateway: %v", err), 1)
				}
			})
		}
	}
}

// post returns the status, or 0 without an answer. A stream reports its error in the body.
func post(web *http.Client, url, body string) (int, error) {
	response, err := web.Post(url, "application/json", bytes.NewBufferString(body))
	if err != nil {
		return 0, errors.New("no answer")
	}
	defer response.Body.Close()
	var answer struct{ Header, Result any }
	if json.NewDecoder(response.Body).Decode(&answer) != nil {
		return 0, errors.New("no answer")
	}
	if answer.Header == nil && answer.Result == nil {
		return response.StatusCode, fmt.Errorf("status %d", response.StatusCode)
	}
	return response.StatusCode, nil
}

// massExpiry lets thousands of leases end together, as after the outage of a fleet. Some of their
// clients come back too late, through a follower at which others still hold leases.
func massExpiry(r *run) func(context.Context) {
	const late = 200
	count, follower := r.between(5_000, 5_500), r.at(1)
	return func(context.Context) {
		leases, due := make([]clientv3.LeaseID, count+late), time.Now().Add(10*time.Second)
		ttl := func() int64 { return max(2, int64(time.Until(due).Seconds())) }
		together(count, 200, func(n int) { leases[n] = r.admin.grant(ttl()) })
		last := ttl() + 1
		together(late, late, func(n int) { leases[count+n] = r.admin.grant(last) })
		for range 4 {
			c := r.at(1)
			c.hold(c.grant(3))
		}
		time.Sleep(time.Duration(last)*time.Second + 300*time.Millisecond)
		together(late, late, func(n int) {
			ctx, cancel := context.WithTimeout(r.ctx, 2*callTimeout)
			defer cancel()
			follower.KeepAliveOnce(ctx, leases[count+n])
		})
		time.Sleep(2 * time.Second)
	}
}

// renewalStreams sends runs of renewals on one stream at each member. Clients in other languages
// match the answers with the requests by their order.
func renewalStreams(r *run) func(context.Context) {
	clients, leases := r.atEach(), []clientv3.LeaseID{r.admin.grant(600), r.admin.grant(600), r.admin.grant(600)}
	asked := make([]int64, 60)
	for n := range asked {
		asked[n] = int64(leases[r.rng.IntN(len(leases))])
	}
	renew := func(ctx context.Context, c *client) error {
		stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
		for n := 0; n < len(asked) && err == nil; n++ {
			err = stream.Send(&pb.LeaseKeepAliveRequest{ID: asked[n]})
		}
		for n := 0; n < len(asked) && err == nil; n++ {
			var answer *pb.LeaseKeepAliveResponse
			if answer, err = stream.Recv(); err == nil && answer.ID != asked[n] {
				r.lose("reordered streams", 1)
				break
			}
		}
		return err
	}
	return func(ctx context.Context) {
		together(len(clients), len(clients), func(member int) {
			for pause(ctx, time.Second) {
				attempt, cancel := context.WithCancel(ctx)
				if err := renew(attempt, clients[member]); err != nil && ctx.Err() == nil && !r.hasDisturbed(member) {
					r.lose("failed renewals: "+kind(err), 1)
				}
				cancel()
			}
		})
	}
}
