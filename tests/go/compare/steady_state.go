package main

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	queueWriters       = 16
	queueBatchKeys     = 50
	queuedBatches      = 6   // of each writer
	leasedBatchEvery   = 10  // these expire instead of being deleted
	compactionsBatches = 200 // by count, so that a faster cluster has no more history
)

// steadyState creates, deletes and expires keys with random names at full speed. It compacts
// regularly, and defragments each member once. tests/chaos/steady_state.py measures the members.
func steadyState(r *run) {
	length := time.Duration(r.Seconds) * time.Second
	ctx, cancel := context.WithTimeout(r.ctx, length)
	defer cancel()
	var defragmented sync.WaitGroup
	defragmented.Go(func() {
		pause(ctx, length/2)
		r.fault("half_time", 0)
		for member, url := range r.Endpoints {
			r.call("defragmentation", length/4, func(ctx context.Context) error {
				_, err := r.at(member).maintenance().Defragment(ctx, url)
				return err
			})
		}
	})
	var batches atomic.Int64
	c := r.mustConnect(options{})
	together(queueWriters, queueWriters, func(int) {
		var queue []int
		for ctx.Err() == nil {
			queue = c.passBatch(int(batches.Add(1)), queue)
		}
	})
	r.faultOf("compactions", 0, int(batches.Load())/compactionsBatches)
	r.faultOf("keys", 0, int(batches.Load())*queueBatchKeys)
	defragmented.Wait()
}

// passBatch creates the keys of a batch, and deletes those of the oldest one in a full queue.
func (c *client) passBatch(batch int, queue []int) []int {
	lease, value := clientv3.NoLease, strings.Repeat("v", 100)
	if batch%leasedBatchEvery == 1 {
		lease = c.grant(5)
	} else {
		queue = append(queue, batch)
	}
	var steps []clientv3.Op
	for n := range queueBatchKeys {
		steps = append(steps, clientv3.OpPut(numbered("jobs/", batch*queueBatchKeys+n), value, clientv3.WithLease(lease)))
		if len(queue) > queuedBatches {
			steps = append(steps, clientv3.OpDelete(numbered("jobs/", queue[0]*queueBatchKeys+n)))
		}
	}
	c.r.call("batch", setUpTimeout, func(ctx context.Context) error {
		done, err := c.Txn(ctx).Then(steps...).Commit()
		if err == nil && batch%compactionsBatches == 0 {
			// The margin is for the bystander's watch.
			_, err = c.Compact(ctx, done.Header.Revision-compactionsBatches/4)
		}
		return err
	})
	return queue[max(0, len(queue)-queuedBatches):]
}
