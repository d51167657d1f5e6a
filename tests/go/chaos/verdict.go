package main

// The final checks compare writes, ranges and watches with the events of each revision. A
// revision is unknown if it was compacted before any watch delivered it.

import (
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type rangeRead struct {
	Member, From, To string
	Revision, Limit  int64
	CountOnly        bool
	response         *clientv3.GetResponse
}

// keySpace holds the keys below modelPrefix. It is nil while they are unknown.
type keySpace map[string]*mvccpb.KeyValue

// verdict runs after all clients have stopped, and returns how much it has checked.
func (h *history) verdict(report string) map[string]int {
	h.checkRegisters(report)
	h.checkWrites()
	counts := map[string]int{"operations": len(h.operations), "writes": len(h.writes), "watches": len(h.replays), "ranges": 0}
	var keys keySpace
	for revision := int64(1); revision <= h.revision; revision++ {
		if events, known := h.events[revision]; known {
			h.checkReplays(revision, keys)
			keys.apply(events)
		} else {
			keys = nil
		}
		for _, read := range h.reads[revision] {
			if keys != nil {
				h.checkRange(read, keys)
				counts["ranges"]++
			} else if read.From == modelPrefix {
				keys = keySpace{}
				for _, kv := range read.response.Kvs {
					keys[string(kv.Key)] = kv
				}
			}
		}
	}
	return counts
}

func (keys keySpace) apply(events []*clientv3.Event) {
	for _, e := range events {
		if key := string(e.Kv.Key); e.Type == clientv3.EventTypeDelete {
			delete(keys, key)
		} else if keys != nil && strings.HasPrefix(key, modelPrefix) {
			keys[key] = e.Kv
		}
	}
}

func (h *history) checkWrites() {
	for _, w := range h.writes {
		events, known := h.events[w.revision]
		if known && (len(events) != 1 || string(events[0].Kv.Key) != w.key || string(events[0].Kv.Value) != w.value) {
			h.findings.add("lost write", "%s acknowledged %s=%q as revision %d, which has %.300s",
				w.member, w.key, w.value, w.revision, describeEvents(events, ""))
		}
	}
	applied := map[string]int64{}
	for revision, events := range h.events {
		key, value := string(events[0].Kv.Key), string(events[0].Kv.Value)
		if value != "" && (key == secretKey || strings.HasPrefix(key, modelPrefix)) {
			if other := applied[value]; other != 0 {
				h.findings.add("repeated write", "%s=%q was applied as revisions %d and %d", key, value, other, revision)
			}
			applied[value] = revision
		}
	}
}

func (h *history) checkReplays(revision int64, before keySpace) {
	for _, r := range h.replays {
		if revision < r.from || revision > r.to {
			continue
		}
		if got, want := describeEvents(r.events[revision], ""), describeEvents(h.events[revision], modelPrefix); got != want {
			h.findings.add("watch", "from %d, %s sent %s for revision %d, expected %s", r.from, r.member, got, revision, want)
		}
		for _, e := range r.events[revision] {
			// The previous value is missing if it was compacted.
			if got, want := describe(e.PrevKv), describe(before[string(e.Kv.Key)]); before != nil && e.PrevKv != nil && got != want {
				h.findings.add("watch", "%s sent the previous value %s at revision %d, expected %s", r.member, got, revision, want)
			}
		}
	}
}

func (h *history) checkRange(read rangeRead, keys keySpace) {
	var got, want []string
	var count int64
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if read.From <= key && key < read.To {
			if count++; !read.CountOnly && (read.Limit == 0 || count <= read.Limit) {
				want = append(want, describe(keys[key]))
			}
		}
	}
	for _, kv := range read.response.Kvs {
		got = append(got, describe(kv))
	}
	if read.response.Count != count || !slices.Equal(got, want) {
		h.findings.add("ranges", "%s answered [%s, %s) at revision %d with count %d and %v, expected %d and %v",
			read.Member, read.From, read.To, read.Revision, read.response.Count, got, count, want)
	}
}
