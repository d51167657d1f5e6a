package main

// A pair is a kind of client under a condition, such as "lock_rpcs+lagging_replica". The first
// member leads and gets steady writes. Most conditions concern the last member.

import (
	"context"
	"log"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const pairDuration = 25 * time.Second

// A feature draws its numbers, and returns the work that it does until the context ends.
type feature func(*run) func(context.Context)

var features = map[string]feature{
	"lock_rpcs":        lockRPCs,
	"gateway":          gateway,
	"mass_expiry":      massExpiry,
	"renewal_streams":  renewalStreams,
	"slow_disk":        slowDisk,
	"long_links":       longLinks,
	"lagging_follower": lagging,
	"lagging_replica":  lagging,
	"dead_replica":     dead,
	"busy_leader":      busyLeader,
	"go_leader":        unchanged,
}

func pair(r *run) {
	var works []func(context.Context)
	for name := range strings.SplitSeq(r.Shape, "+") {
		if features[name] == nil {
			log.Fatalf("unknown shape or feature %q", name)
		}
		works = append(works, features[name](r))
	}
	r.repeat(15*time.Millisecond, func() { r.admin.do("put", callTimeout, clientv3.OpPut("steady", "")) })
	ctx, cancel := context.WithTimeout(r.ctx, pairDuration)
	defer cancel()
	together(len(works), len(works), func(n int) { works[n](ctx) })
}

func (r *run) leadByFirst() {
	first := insist(func(context.Context) (*clientv3.StatusResponse, error) { return r.status(0) }).Header.MemberId
	insist(func(ctx context.Context) (*clientv3.MoveLeaderResponse, error) {
		c := r.at(r.leader().member)
		defer c.Close()
		return c.MoveLeader(ctx, first)
	})
}

func (r *run) last() int { return len(r.Endpoints) - 1 }

// unchanged stands for a condition that the driver has set up, or that needs no further work.
func unchanged(*run) func(context.Context) { return func(context.Context) {} }

func slowDisk(r *run) func(context.Context) {
	r.faultOf("delay_syncs", r.last(), r.between(20, 100))
	return unchanged(r)
}

func longLinks(r *run) func(context.Context) {
	r.faultOf("delay_links", r.last(), r.between(1, 300))
	return unchanged(r)
}

func dead(r *run) func(context.Context) {
	r.fault("kill", r.last())
	return unchanged(r)
}

// lagging cuts a member off while others write, and lets it catch up over a narrow link.
func lagging(r *run) func(context.Context) {
	away, value := time.Duration(r.between(5_500, 6_000))*time.Millisecond, strings.Repeat("v", 100_000)
	r.disturb(r.last())
	return func(ctx context.Context) {
		for pause(ctx, 2*time.Second) {
			r.fault("cut", r.last())
			for end := time.Now().Add(away); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				r.background.Go(func() { r.admin.do("put", callTimeout, clientv3.OpPut("missed", value)) })
			}
			r.faultOf("narrow_links", r.last(), 2_000_000)
			time.Sleep(4 * time.Second)
		}
	}
}

// busyLeader lets the leader run only in short spells, as a CPU limit does. The pauses between them
// are shorter than the election timeout.
func busyLeader(r *run) func(context.Context) {
	stopped := time.Duration(r.between(500, 600)) * time.Millisecond
	return func(ctx context.Context) {
		for pause(ctx, 120*time.Millisecond) {
			must(0, syscall.Kill(r.Pids[0], syscall.SIGSTOP))
			time.Sleep(stopped)
			must(0, syscall.Kill(r.Pids[0], syscall.SIGCONT))
		}
	}
}
