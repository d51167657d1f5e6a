package main

// The loads of large_store.py: data like that of Kubernetes, and a client that measures beside a long job.

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	podsPerNamespace = 2_000
	pageKeys         = 500
	// Calls of one kind that may be open. Without a limit, Go's etcd builds all late pages at once,
	// and a stall of a minute costs it gigabytes.
	openCallsMax = 16
	// Keys are written in steps of this prime, so that the order of revisions is not that of keys.
	stride = 1_000_003
)

// objectBytes are the sizes of values, each equally often. large_store.py knows their mean.
var objectBytes = []int{500, 1_000, 2_000, 3_000, 6_000, 10_000}

func namespace(n int) string { return fmt.Sprintf("/registry/pods/namespace-%05d/", n) }

// runFillPods writes s.total values to s.keys keys, the first s.keys of them each to another one.
// Later writes choose their keys at random, so some keys keep their first value.
func runFillPods(ctx context.Context, s *settings, clients []*clientv3.Client) (report, error) {
	began, text := time.Now(), value(objectBytes[len(objectBytes)-1])
	err := parallel(s, clients, (s.total+s.batch-1)/s.batch, func(c *clientv3.Client, batch int) error {
		first := batch * s.batch
		rng := rand.New(rand.NewSource(int64(batch)))
		if first >= s.keys {
			first = rng.Intn(s.keys)
		}
		puts := make([]clientv3.Op, min(s.batch, s.keys))
		for i := range puts {
			n := (first + i) * stride % s.keys
			key := fmt.Sprintf("%spod-%09d", namespace(n/podsPerNamespace), n)
			puts[i] = clientv3.OpPut(key, text[:objectBytes[rng.Intn(len(objectBytes))]])
		}
		_, err := c.Txn(ctx).Then(puts...).Commit()
		return err
	})
	return once(s.total, time.Since(began)), err
}

// runBeside puts, reads pages and renews a lease until standard input ends. It prints a line when
// it has begun. Requests start at a fixed pace, so a stall counts for each request that it delays.
func runBeside(ctx context.Context, s *settings, clients []*clientv3.Client) (report, error) {
	lease, err := clients[0].Grant(ctx, 3_600)
	if err != nil {
		return report{}, err
	}
	text, namespaces := value(s.valueBytes), max(s.keys/podsPerNamespace, 1)
	kinds := []struct {
		name  string
		every time.Duration
		call  func(c *clientv3.Client) error
	}{
		{"put", 20 * time.Millisecond, func(c *clientv3.Client) error {
			_, err := c.Put(ctx, fmt.Sprintf("/registry/leases/node-%03d", rand.Intn(1_000)), text)
			return err
		}},
		{"page", 100 * time.Millisecond, func(c *clientv3.Client) error {
			_, err := c.Get(ctx, namespace(rand.Intn(namespaces)), clientv3.WithPrefix(), clientv3.WithLimit(pageKeys))
			return err
		}},
		{"renewal", 20 * time.Millisecond, func(c *clientv3.Client) error {
			_, err := c.KeepAliveOnce(ctx, lease.ID)
			return err
		}},
	}
	going, stop := context.WithCancel(ctx)
	samples := make([]sample, len(kinds))
	var running sync.WaitGroup
	for i, kind := range kinds {
		c := clients[i%len(clients)]
		if err := kind.call(c); err != nil { // also opens the connection
			stop()
			return report{}, err
		}
		running.Go(func() { samples[i] = paced(going, kind.every, func() error { return kind.call(c) }) })
	}
	began := time.Now()
	fmt.Println("begun")
	_, _ = io.Copy(io.Discard, os.Stdin)
	stop()
	running.Wait()
	r := summarize(samples, time.Since(began))
	r.Extra = map[string]float64{}
	for i, kind := range kinds {
		_, p99, largest := percentiles(samples[i].latencies)
		r.Extra[kind.name+"_p99_ms"], r.Extra[kind.name+"_max_ms"] = p99/1e3, largest/1e3
	}
	return r, nil
}

// paced starts a call at each interval until ctx ends, and waits for all of them. The wait for one
// of openCallsMax places counts as latency, also if ctx ends first.
func paced(ctx context.Context, every time.Duration, call func() error) sample {
	var all sample
	var lock sync.Mutex
	var calls sync.WaitGroup
	open := make(chan struct{}, openCallsMax)
	for ticks := time.Tick(every); ctx.Err() == nil; <-ticks {
		calls.Go(func() {
			began := time.Now()
			var err error
			select {
			case open <- struct{}{}:
				err = call()
				<-open
			case <-ctx.Done():
			}
			took := time.Since(began)
			lock.Lock()
			defer lock.Unlock()
			all.latencies = append(all.latencies, uint32(took.Microseconds()))
			if err != nil {
				all.failed++
				all.first = err
			}
		})
	}
	calls.Wait()
	return all
}
