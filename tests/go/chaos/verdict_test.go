package main

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestEachCheckFindsItsViolation(t *testing.T) {
	key := registerKey(0)
	event := func(revision int64, value string) []*clientv3.Event {
		return []*clientv3.Event{{Kv: &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), ModRevision: revision}}}
	}
	call := func(h *history, in request, output any) {
		at := int64(2 * len(h.operations))
		h.record(porcupine.Operation{Input: in, Output: output, Call: at, Return: at + 1})
	}
	listNothing := func(h *history, revision int64) {
		h.ranged(rangeRead{From: modelPrefix, To: "~", Revision: revision, response: &clientv3.GetResponse{}})
	}
	for _, c := range []struct {
		name, check string
		then        func(*history)
	}{
		{"an unanswered put takes effect late", "", func(h *history) {
			call(h, request{Kind: put, Value: "b"}, nil)
			call(h, request{Kind: get}, "a")
			call(h, request{Kind: get}, "b")
		}},
		{"an unanswered deletion has no effect", "", func(h *history) {
			call(h, request{Kind: swap, Expected: "other"}, nil)
			call(h, request{Kind: get}, "a")
		}},
		{"a stale read", "linearizability", func(h *history) { call(h, request{Kind: get}, "") }},
		{"an old revision", "revisions", func(h *history) { h.observed("m1", 2, 1) }},
		{"two writes share a revision", "lost write", func(h *history) { h.wrote("m2", 1, 2, key, "b") }},
		{"a value appears twice", "repeated write", func(h *history) { h.changed("m1", 3, event(3, "a")) }},
		{"a range misses a key", "ranges", func(h *history) { listNothing(h, 2) }},
		{"members send different events", "watch", func(h *history) { h.changed("m2", 2, event(2, "b")) }},
		{"a watch skips an event", "watch", func(h *history) { h.replayed(replay{from: 1, to: 2}) }},
		{"a lease expires early", "leases", func(h *history) {
			h.leased(key, now()+time.Hour)
			deletion := event(3, "")
			deletion[0].Type = clientv3.EventTypeDelete
			h.changed("m1", 3, deletion)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHistory()
			listNothing(h, 1)
			call(h, request{Kind: put, Value: "a"}, "")
			h.wrote("m1", 1, 2, key, "a")
			h.changed("m1", 2, event(2, "a"))
			c.then(h)
			h.verdict(filepath.Join(t.TempDir(), "report.html"))
			found := strings.Join(h.findings.list(), "\n")
			if check, _, _ := strings.Cut(found, ":"); check != c.check {
				t.Errorf("expected the check %q, found %q", c.check, found)
			}
		})
	}
}
