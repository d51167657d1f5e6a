package main

// The record of a run, and the checks that can be made as each answer arrives.

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// findings keeps the first violation of each check.
type findings struct {
	sync.Mutex
	lines []string
}

func (f *findings) add(check, format string, args ...any) {
	f.Lock()
	defer f.Unlock()
	if !slices.ContainsFunc(f.lines, func(line string) bool { return strings.HasPrefix(line, check+":") }) {
		f.lines = append(f.lines, check+": "+fmt.Sprintf(format, args...))
	}
}

func (f *findings) list() []string {
	f.Lock()
	defer f.Unlock()
	return slices.Clone(f.lines)
}

type write struct {
	member, key, value string
	revision           int64
	at                 time.Duration
}

type history struct {
	sync.Mutex
	findings   findings
	revision   int64 // the highest one in any answer
	operations []porcupine.Operation
	writes     []write // acknowledged ones, by the time of their answers
	reads      map[int64][]rangeRead
	events     map[int64][]*clientv3.Event
	replays    []replay
	watched    map[string]int64         // by member: the last revision that its watch delivered
	expiries   map[string]time.Duration // by key: the earliest time at which its lease may expire
}

func newHistory() *history {
	return &history{
		reads: map[int64][]rangeRead{}, events: map[int64][]*clientv3.Event{},
		watched: map[string]int64{}, expiries: map[string]time.Duration{},
	}
}

func (h *history) newest() int64 {
	h.Lock()
	defer h.Unlock()
	return h.revision
}

// observed checks an answer's revision against the lowest one allowed when the request was sent.
func (h *history) observed(member string, floor, revision int64) {
	h.Lock()
	defer h.Unlock()
	if revision < floor {
		h.findings.add("revisions", "%s answered at revision %d, expected at least %d", member, revision, floor)
	}
	h.revision = max(h.revision, revision)
}

func (h *history) wrote(member string, floor, revision int64, key, value string) {
	h.observed(member, floor+1, revision)
	h.Lock()
	defer h.Unlock()
	h.writes = append(h.writes, write{member, key, value, revision, now()})
}

func (h *history) record(o porcupine.Operation) {
	h.Lock()
	defer h.Unlock()
	h.operations = append(h.operations, o)
}

func (h *history) ranged(r rangeRead) {
	h.Lock()
	defer h.Unlock()
	h.reads[r.Revision] = append(h.reads[r.Revision], r)
}

func (h *history) replayed(r replay) {
	h.Lock()
	defer h.Unlock()
	h.replays = append(h.replays, r)
}

func (h *history) leased(key string, expiry time.Duration) {
	h.Lock()
	defer h.Unlock()
	h.expiries[key] = expiry
}

// changed records the events of a revision, which must be the same from every member.
func (h *history) changed(member string, revision int64, events []*clientv3.Event) {
	h.Lock()
	defer h.Unlock()
	h.watched[member] = revision
	if earlier, known := h.events[revision]; known {
		if got, want := describeEvents(events, ""), describeEvents(earlier, ""); got != want {
			h.findings.add("watch", "revision %d has %.300s at %s, but %.300s elsewhere", revision, got, member, want)
		}
		return
	}
	h.events[revision] = events
	for _, e := range events {
		if early := h.expiries[string(e.Kv.Key)] - now(); e.Type == clientv3.EventTypeDelete && early > 0 {
			h.findings.add("leases", "%s expired %v early, at revision %d", e.Kv.Key, early, revision)
		}
	}
}

func (h *history) watchedByAll(members []string) int64 {
	h.Lock()
	defer h.Unlock()
	revision := int64(math.MaxInt64)
	for _, member := range members {
		revision = min(revision, h.watched[member])
	}
	return revision
}

// outage returns the longest and the current time, in seconds, in which none of the members
// acknowledged a write.
func (h *history) outage(members []string, since float64) (longest, current float64) {
	h.Lock()
	defer h.Unlock()
	for _, w := range h.writes {
		if at := w.at.Seconds(); at > since && slices.Contains(members, w.member) {
			longest, since = max(longest, at-since), at
		}
	}
	current = now().Seconds() - since
	return max(longest, current), current
}
