package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/metadata"
)

const (
	nStreams   = 3
	sentinelID = 1 << 40 // a watcher on each stream that tells when all before it has come
)

// Go's etcd cuts a response after this many revisions, and still gives it the newest revision.
const etcdBatchRevisions = 1000

var sentinelKey = []byte("~settle")

// stream is one Watch stream of one server, with what has come for each watch id since the
// last settlement. How history is batched is timing, so events are kept one by one.
type stream struct {
	side     *Side
	cancel   context.CancelFunc
	rpc      pb.Watch_WatchClient
	created  chan []string
	mu       sync.Mutex
	log      map[int64][]string
	live     map[int64]*pb.WatchCreateRequest
	creating *pb.WatchCreateRequest
	last     map[int64]int64 // revision of the last event, unless it was a fragment
	claimed  map[int64]int64 // revision in the header of the last complete response with events
	sentinel int64           // revision up to which the sentinel watcher has seen
	progress int64           // newest progress revision
	ended    bool
	pastAt   time.Time // when a watcher on the past was last made
}

func (s *Side) openStream(slot int, user string) []string {
	if s.streams[slot] != nil {
		s.streams[slot].close()
		s.streams[slot] = nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	if tok := s.token(user); tok != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "token", tok)
	}
	rpc, err := pb.NewWatchClient(s.conn).Watch(ctx)
	if err != nil {
		cancel()
		return s.renderError(err)
	}
	st := &stream{side: s, cancel: cancel, rpc: rpc, created: make(chan []string, 4), log: map[int64][]string{}, live: map[int64]*pb.WatchCreateRequest{}, last: map[int64]int64{}, claimed: map[int64]int64{}}
	go st.receive()
	s.streams[slot] = st
	return st.create(&pb.WatchCreateRequest{Key: sentinelKey, WatchId: sentinelID})
}

func (st *stream) close() { st.cancel() }

func (st *stream) create(req *pb.WatchCreateRequest) []string {
	if req.StartRevision > 0 {
		st.pastAt = time.Now()
	}
	st.mu.Lock()
	st.creating = req
	st.mu.Unlock()
	err := st.rpc.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}})
	if err != nil {
		return []string{"error.code = stream has ended"}
	}
	select {
	case lines := <-st.created:
		return lines
	case <-time.After(5 * time.Second):
		return []string{"error.code = no answer to create"}
	}
}

// cancelWatch waits for the end of a watch that is known to live; others get no answer.
func (st *stream) cancelWatch(id int64) []string {
	st.mu.Lock()
	live := st.live[id] != nil
	st.mu.Unlock()
	st.rpc.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
	for deadline := time.Now().Add(2 * time.Second); live; time.Sleep(2 * time.Millisecond) {
		st.mu.Lock()
		live = st.live[id] != nil
		st.mu.Unlock()
		if live && time.Now().After(deadline) {
			return []string{"canceled = no answer"}
		}
	}
	return []string{fmt.Sprintf("canceled = %v", !live)}
}

// requestProgress asks again as long as etcd keeps silent because a watcher is behind.
func (st *stream) requestProgress(rev int64) []string {
	for try := 0; try < 12; try++ {
		st.rpc.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
		for range 20 {
			time.Sleep(5 * time.Millisecond)
			st.mu.Lock()
			got := st.progress
			st.mu.Unlock()
			if got >= rev {
				return []string{fmt.Sprintf("progress.revision = %d", got)}
			}
		}
	}
	return []string{"progress = none"}
}

func (st *stream) receive() {
	for {
		r, err := st.rpc.Recv()
		if err != nil {
			st.mu.Lock()
			st.ended = true
			st.log[-1] = append(st.log[-1], strings.Join(st.side.renderError(err), ", "))
			st.mu.Unlock()
			return
		}
		st.take(r)
	}
}

func (st *stream) take(r *pb.WatchResponse) {
	st.mu.Lock()
	defer st.mu.Unlock()
	id := r.WatchId
	if r.Created {
		if !r.Canceled {
			st.live[id] = st.creating
			delete(st.claimed, id)
		}
		st.created <- st.side.render("", r.ProtoReflect())
		return
	}
	if id == sentinelID && !r.Canceled {
		for _, e := range r.Events {
			st.sentinel = max(st.sentinel, e.Kv.ModRevision)
		}
		return
	}
	st.side.sab.watch(r)
	st.checkHeader(r)
	for i, e := range r.Events {
		if i == 0 && st.last[id] == e.Kv.ModRevision {
			st.log[id] = append(st.log[id], fmt.Sprintf("revision %d split over responses that are no fragments", e.Kv.ModRevision))
		}
		st.log[id] = append(st.log[id], st.event(e))
	}
	if n := len(r.Events); n > 0 {
		st.last[id] = r.Events[n-1].Kv.ModRevision
		if r.Fragment {
			st.last[id] = 0
		}
	}
	switch {
	case r.Canceled:
		delete(st.live, id)
		st.log[id] = append(st.log[id], fmt.Sprintf("canceled %q compact_revision %d", r.CancelReason, r.CompactRevision))
	case len(r.Events) == 0:
		st.progress = max(st.progress, r.Header.GetRevision())
	}
}

// checkHeader logs events that are newer than their header, or that an earlier header has claimed.
// A watcher that began at the present must get each revision alone, under that revision.
func (st *stream) checkHeader(r *pb.WatchResponse) {
	if len(r.Events) == 0 {
		return
	}
	id, header := r.WatchId, r.Header.GetRevision()
	first, last := r.Events[0].Kv.ModRevision, r.Events[len(r.Events)-1].Kv.ModRevision
	if first <= st.claimed[id] || last > header {
		st.log[id] = append(st.log[id], fmt.Sprintf("revisions %d to %d under header %d, after header %d", first, last, header, st.claimed[id]))
	}
	if req := st.live[id]; req != nil && req.StartRevision == 0 && first != header {
		st.log[id] = append(st.log[id], fmt.Sprintf("revisions %d to %d under header %d, for a watcher that keeps up", first, last, header))
	}
	if r.Fragment {
		return
	}
	st.claimed[id] = header
	if header-first >= etcdBatchRevisions {
		st.claimed[id] = last
	}
}

func (st *stream) event(e *mvccpb.Event) string {
	return strings.Join(st.side.render("", e.ProtoReflect()), ", ")
}

// seen is what the streams of a server have got, by "stream/watch id".
func (s *Side) seen() map[string][]string {
	all := map[string][]string{}
	for i, st := range s.streams {
		if st == nil {
			continue
		}
		st.mu.Lock()
		for id, l := range st.log {
			if len(l) > 0 {
				all[fmt.Sprintf("stream %d watch %d", i, id)] = slices.Clone(l)
			}
		}
		st.mu.Unlock()
	}
	return all
}

func (s *Side) forget() {
	for _, st := range s.streams {
		if st != nil {
			st.mu.Lock()
			st.log = map[int64][]string{}
			st.mu.Unlock()
		}
	}
}

// arrived says whether all streams have seen the sentinel's revision and caught up with the
// past; where auth forbids a sentinel, whether some time has gone since start.
func (s *Side) arrived(rev int64, start time.Time) bool {
	for _, st := range s.streams {
		if st == nil {
			continue
		}
		st.mu.Lock()
		seen := st.sentinel >= rev || st.live[sentinelID] == nil && time.Since(start) > 120*time.Millisecond
		ok := st.ended || seen && time.Since(st.pastAt) > 250*time.Millisecond
		st.mu.Unlock()
		if !ok {
			return false
		}
	}
	return true
}

func seenLines(all map[string][]string) (lines []string) {
	for k, events := range all {
		for i, e := range events {
			lines = append(lines, fmt.Sprintf("%s event[%d] = %s", k, i, e))
		}
	}
	return lines
}

// settle waits until both servers' streams have said the same, or says how they differ.
func settle(ref, sut *Side, rev int64) (a, b []string) {
	start := time.Now()
	deadline, quiet := start.Add(4*time.Second), start.Add(80*time.Millisecond)
	for {
		ready := rev > 0 || time.Now().After(quiet)
		x, y := ref.seen(), sut.seen()
		a, b = seenLines(x), seenLines(y)
		if ready && ref.arrived(rev, start) && sut.arrived(rev, start) {
			if lines, _ := diff(a, b); len(lines) == 0 {
				break
			}
		}
		if time.Now().After(deadline) {
			if !ref.arrived(rev, start) {
				a = append(a, "sentinel = missing")
			}
			if !sut.arrived(rev, start) {
				b = append(b, "sentinel = missing")
			}
			break
		}
		time.Sleep(3 * time.Millisecond)
	}
	ref.forget()
	sut.forget()
	return a, b
}
