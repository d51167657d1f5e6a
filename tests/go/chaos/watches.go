package main

import (
	"context"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A replay is what a watch of modelPrefix delivered for the revisions from..to.
type replay struct {
	member   string
	from, to int64
	events   map[int64][]*clientv3.Event
}

// watch runs one watch on a stream of its own, until it ends or receive returns false.
func (c client) watch(ctx context.Context, key string, options []clientv3.OpOption, receive func(clientv3.WatchResponse) bool) {
	watcher := clientv3.NewWatcher(c.Client)
	defer func() { go watcher.Close() }() // clientv3 can deadlock here after a refused watch
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for responses := watcher.Watch(ctx, key, options...); ; {
		select {
		case <-ctx.Done():
			return
		case r, open := <-responses:
			if !open || !receive(r) {
				return
			}
		}
	}
}

func byRevision(events []*clientv3.Event) (groups [][]*clientv3.Event) {
	for i, e := range events {
		if i == 0 || e.Kv.ModRevision != events[i-1].Kv.ModRevision {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], e)
	}
	return groups
}

// watchEverything supplies the history. Every revision has events, so none may be skipped.
func (c client) watchEverything(ctx context.Context) {
	name, next := c.member.Name, max(c.h.newest(), c.member.Floor)+1
	for pause(ctx, 200*time.Millisecond) {
		options := []clientv3.OpOption{clientv3.WithFromKey(), clientv3.WithRev(next)}
		c.watch(ctx, "\x00", options, func(r clientv3.WatchResponse) bool {
			if r.CompactRevision != 0 {
				next = max(next, r.CompactRevision+1)
			}
			for _, events := range byRevision(r.Events) {
				revision := events[0].Kv.ModRevision
				if revision != next {
					c.h.findings.add("watch", "%s sent revision %d instead of %d", name, revision, next)
				}
				c.h.changed(name, revision, events)
				next = revision + 1
			}
			return true
		})
	}
}

// watchFromThePast opens short watches that have to catch up, with progress notifications.
func (c client) watchFromThePast(ctx context.Context) {
	for c.think(ctx, 500) {
		from := max(c.h.newest()-c.rng.Int64N(100), 1)
		seen := replay{c.member.Name, from, from - 1, map[int64][]*clientv3.Event{}}
		options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(from), clientv3.WithPrevKV(), clientv3.WithProgressNotify()}
		responses := 1 + c.rng.IntN(40)
		c.watch(ctx, modelPrefix, options, func(r clientv3.WatchResponse) bool {
			if r.Err() == nil && r.IsProgressNotify() {
				seen.to = max(seen.to, r.Header.Revision)
			}
			for _, events := range byRevision(r.Events) {
				revision := events[0].Kv.ModRevision
				if revision <= seen.to {
					c.h.findings.add("watch", "%s sent revision %d after %d", seen.member, revision, seen.to)
				}
				seen.to, seen.events[revision] = revision, events
			}
			responses--
			return responses > 0
		})
		c.h.replayed(seen)
	}
}

func describe(kv *mvccpb.KeyValue) string {
	if kv == nil {
		return "nothing"
	}
	value := string(kv.Value)
	if len(value) > 32 {
		value = fmt.Sprintf("crc:%x", crc32.ChecksumIEEE(kv.Value))
	}
	return fmt.Sprintf("%s=%q (created %d, modified %d, version %d, lease %x)",
		kv.Key, value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
}

func describeEvents(events []*clientv3.Event, prefix string) string {
	var lines []string
	for _, e := range events {
		if strings.HasPrefix(string(e.Kv.Key), prefix) {
			lines = append(lines, e.Type.String()+" "+describe(e.Kv))
		}
	}
	return fmt.Sprintf("%d events %v", len(lines), lines)
}
