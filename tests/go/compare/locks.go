package main

// Clients of the Lock and Election services, and the check for mutual exclusion.

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

const (
	contenderTTL = 3 // seconds
	// answerDelay is how long a true answer may be under way on a long link or a busy machine.
	answerDelay = 2 * time.Second
)

// A tenure lasts from the answer that grants a lock until the client begins to release it.
type tenure struct {
	name, key string
	from, to  time.Time
}

// A place is the life of a contender's key, as a watch at the leader saw it.
type place struct {
	created, deleted int64 // revisions; 0 while it exists
	deletedAt        time.Time
}

// secondHolders counts the tenures that are wrong beside another one of the same lock.
//
// A lease can end under its holder, so overlapping tenures alone are no fault. It is one if the
// later key's holder is granted the lock while the earlier key exists. It is also one if a client
// that had to wait is granted the lock long after its key has gone and a successor has got it.
func secondHolders(tenures []tenure, places map[string]place) (count int) {
	for _, a := range tenures {
		own, known := places[a.key]
		hasWaited, isSuperseded, isEarly := false, false, false
		for _, b := range tenures {
			other, isKnown := places[b.key]
			if !known || !isKnown || a.name != b.name {
				continue
			}
			if other.created < own.created {
				hasWaited = hasWaited || other.deleted > own.created
				isHeld := b.from.Before(a.from) && a.from.Add(answerDelay).Before(b.to)
				isEarly = isEarly || isHeld && (other.deleted == 0 || other.deletedAt.After(a.from.Add(answerDelay)))
			} else if other.created > own.created {
				isSuperseded = isSuperseded || b.from.Add(answerDelay).Before(a.from)
			}
		}
		if isEarly || hasWaited && isSuperseded {
			count++
		}
	}
	return count
}

// An acquire waits for a lock or an election, and returns its key and a way to release it.
type acquire func(context.Context, *client, string, clientv3.LeaseID) (string, func(context.Context) error, error)

func lock(ctx context.Context, c *client, name string, lease clientv3.LeaseID) (string, func(context.Context) error, error) {
	service := v3lockpb.NewLockClient(c.ActiveConnection())
	held, err := service.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(lease)})
	return string(held.GetKey()), func(ctx context.Context) error {
		_, err := service.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key})
		return err
	}, err
}

func campaign(ctx context.Context, c *client, name string, lease clientv3.LeaseID) (string, func(context.Context) error, error) {
	service := v3electionpb.NewElectionClient(c.ActiveConnection())
	won, err := service.Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Lease: int64(lease)})
	return string(won.GetLeader().GetKey()), func(ctx context.Context) error {
		_, err := service.Resign(ctx, &v3electionpb.ResignRequest{Leader: won.Leader})
		return err
	}, err
}

// lockRPCs has clients at every member take turns at some locks and elections.
func lockRPCs(r *run) func(context.Context) {
	clients, names := r.atEach(), r.between(4, 5)
	return func(ctx context.Context) {
		var all sync.WaitGroup
		all.Go(func() { r.contest(ctx, clients, "lock", lock, names) })
		all.Go(func() { r.contest(ctx, clients, "election", campaign, names) })
		all.Wait()
	}
}

func (r *run) contest(ctx context.Context, clients []*client, kind string, take acquire, names int) {
	var mutex sync.Mutex
	var tenures []tenure
	places := r.watchPlaces(kind + "/")
	together(names*len(clients), names*len(clients), func(n int) {
		name, member := fmt.Sprint(kind, "/", n%names), n/names
		for turn := n; pause(ctx, 100*time.Millisecond); turn++ {
			// Now and then a client holds on, so that a successor that came too early would meet it.
			duration := []time.Duration{answerDelay + time.Second, 200 * time.Millisecond}[min(turn%12, 1)]
			held, err := clients[member].contend(ctx, take, name, duration)
			if err == nil {
				mutex.Lock()
				tenures = append(tenures, held)
				mutex.Unlock()
			} else if ctx.Err() == nil && !r.hasDisturbed(member) {
				r.lose(fmt.Sprintf("failed %s: %v", kind, err), 1)
			}
		}
	})
	if len(tenures) < names {
		r.lose("idle "+kind+"s", 1)
	}
	r.lose("second holders of "+kind+"s", secondHolders(tenures, places()))
}

// contend holds a lock once. Like a script, it goes on waiting when its renewals fail.
func (c *client) contend(ctx context.Context, take acquire, name string, duration time.Duration) (tenure, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lease, err := c.Grant(ctx, contenderTTL)
	if err != nil {
		return tenure{}, err
	}
	if _, err := c.KeepAlive(ctx, lease.ID); err != nil {
		return tenure{}, err
	}
	key, release, err := take(ctx, c, name, lease.ID)
	if err != nil {
		return tenure{}, err
	}
	held := tenure{name: name, key: key, from: time.Now()}
	pause(ctx, duration)
	held.to = time.Now()
	release(ctx) // if it fails, the lease ends
	return held, nil
}

// watchPlaces follows the keys below a prefix until the function that it returns is called.
func (r *run) watchPlaces(prefix string) func() map[string]place {
	ctx, cancel := context.WithCancel(r.ctx)
	answers, places := r.admin.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(1)), map[string]place{}
	var reader sync.WaitGroup
	reader.Go(func() {
		for answer := range answers {
			for _, e := range answer.Events {
				key, p := string(e.Kv.Key), place{created: e.Kv.CreateRevision}
				if e.Type == mvccpb.DELETE {
					p = place{places[key].created, e.Kv.ModRevision, time.Now()}
				}
				places[key] = p
			}
		}
	})
	return func() map[string]place {
		// A read at the leader leaves the watch time to deliver the last deletions.
		insist(func(ctx context.Context) (*clientv3.GetResponse, error) { return r.admin.Get(ctx, prefix) })
		cancel()
		reader.Wait()
		return places
	}
}
