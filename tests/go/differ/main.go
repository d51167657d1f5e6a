// Command differ drives two etcd binaries with the same random requests and compares every answer.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

var (
	refDir     = flag.String("ref", "", "folder with the reference's etcd binary")
	sutDir     = flag.String("sut", "", "folder with the etcd binary to judge")
	refFlags   = flag.String("ref-flags", "", "further flags for the reference, space-separated")
	sutFlags   = flag.String("sut-flags", "", "further flags for the binary to judge, space-separated")
	seed       = flag.Int64("seed", 1, "seed of the sequence")
	total      = flag.Int("ops", 5000, "number of ops")
	out        = flag.String("out", "differ-out", "folder for logs and replay files")
	profile    = flag.String("profile", "auto", "kv, auth, or auto: auth for each fourth seed")
	maxKinds   = flag.Int("max-kinds", 50, "stop after so many kinds of differences")
	tolerance  = flag.Int64("ttl-tolerance", 3, "seconds by which remaining TTLs may differ")
	strictTies = flag.Bool("strict-ties", false, "compare also the order of keys that the sort cannot tell apart")
	strictJSON = flag.Bool("strict-json", false, "compare also the texts of JSON syntax errors")
	sabotage   = flag.Bool("sabotage", false, "negative control: damage one in 500 answers of the SUT; each must be noticed")
	replay     = flag.String("replay", "", "run the ops of this file instead of generated ones")
	minimise   = flag.Bool("minimise", false, "shorten the replay files (each try starts both servers afresh)")
	ignore     = flag.String("ignore", "", "comma-separated parts of kinds not to count, for known differences")
)

type found struct {
	kind  string
	op    int
	count int
	file  string
	ops   []*Op
}

// runner runs ops on both sides and keeps the book of differences.
type runner struct {
	compacted time.Time // of the last compaction that was not waited for

	ref, sut *Side
	gen      *gen // nil in a replay
	n        int
	kinds    map[string]*found
	order    []*found
	all      int   // differences, before they are put together by kind
	history  []*Op // since both were last fresh
	opsLog   *os.File
	quiet    bool
	rev      int64
}

func main() {
	flag.Parse()
	runtime.LockOSThread() // the parent-death signal hangs on this thread
	if *refDir == "" || *sutDir == "" {
		fmt.Fprintln(os.Stderr, "usage: differ --ref DIR --sut DIR [flags]; see --help")
		os.Exit(2)
	}
	ok, err := run()
	if err != nil {
		fmt.Println("FAILED:", err)
	}
	if err != nil || !ok {
		os.Exit(1)
	}
}

func run() (bool, error) {
	if err := os.MkdirAll(*out, 0o755); err != nil {
		return false, err
	}
	work, err := os.MkdirTemp("", "differ-")
	if err != nil {
		return false, err
	}
	defer os.RemoveAll(work)
	auth := *profile == "auth" || *profile == "auto" && *seed%4 == 0
	common := ""
	if auth {
		common = " --bcrypt-cost 4"
	}
	r := &runner{kinds: map[string]*found{}}
	if r.ref, err = newSide("ref", *refDir, *refFlags+common, *out, work); err != nil {
		return false, err
	}
	if r.sut, err = newSide("sut", *sutDir, *sutFlags+common, *out, work); err != nil {
		return false, err
	}
	if *sabotage {
		r.sut.sab = &saboteur{rng: rand.New(rand.NewSource(*seed))}
	}
	stop := func() { r.ref.stop(syscall.SIGKILL); r.sut.stop(syscall.SIGKILL) }
	defer stop()
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, syscall.SIGINT, syscall.SIGTERM)
	if r.opsLog, err = os.Create(filepath.Join(*out, "ops.log")); err != nil {
		return false, err
	}
	defer r.opsLog.Close()
	if err := r.fresh(); err != nil {
		return false, err
	}
	generated := *seed%5 == 3
	r.ref.maskHash, r.sut.maskHash = generated, generated
	var list []*Op
	if *replay != "" {
		if list, err = load(*replay); err != nil {
			return false, err
		}
		*total = len(list)
	} else {
		r.gen = newGen(*seed, *total, auth, generated, r.hasRangeStream())
	}
	began := time.Now()
	for r.n < *total && len(r.order) < *maxKinds {
		select {
		case <-interrupted:
			return false, fmt.Errorf("interrupted at op %d", r.n)
		default:
		}
		var o *Op
		if r.gen != nil {
			o = r.gen.next()
		} else {
			o = list[r.n]
		}
		if err := r.step(o); err != nil {
			return false, err
		}
	}
	if err := r.settle(); err != nil {
		return false, err
	}
	if *minimise {
		for _, f := range r.order {
			r.minimise(f)
		}
	}
	return r.report(time.Since(began)), nil
}

// both runs f on the two sides at once.
func (r *runner) both(f func(*Side)) {
	var wg sync.WaitGroup
	wg.Go(func() { f(r.sut) })
	wg.Go(func() { f(r.ref) })
	wg.Wait()
}

// fresh starts both on empty data.
func (r *runner) fresh() error {
	r.history, r.rev = nil, 1
	errs := make(chan error, 2)
	r.both(func(s *Side) { errs <- s.fresh() })
	return errors.Join(<-errs, <-errs)
}

func (r *runner) hasRangeStream() bool {
	_, err := r.ref.streaming(context.Background(), method("KV.RangeStream"), &pb.RangeRequest{Key: []byte("a")})
	return status.Code(err) != codes.Unimplemented
}

// step runs one op on both, compares, and starts afresh when the histories have parted.
func (r *runner) step(o *Op) error {
	compact := o.calls("KV.Compact")
	if req, _ := o.Req.(*pb.CompactionRequest); compact && !req.GetPhysical() {
		defer func() { r.compacted = time.Now() }()
	}
	if o.calls("Maintenance.HashKV") { // the answer depends on whether that compaction has ended
		time.Sleep(time.Second - time.Since(r.compacted))
	}
	r.n++
	if compact || mayRevoke(o) || slices.Contains([]string{"cancel", "close", "open", "progress", "restart", "settle", "expire"}, o.Verb) || r.n%40 == 0 {
		if err := r.settle(); err != nil {
			return err
		}
	}
	if strings.Contains(strings.ToLower(o.kind()), "member") {
		time.Sleep(60 * time.Millisecond) // raft silently drops a membership change proposed too soon after another
	}
	r.history = append(r.history, o)
	if !r.quiet {
		fmt.Fprintf(r.opsLog, "%d %s\n", r.n, o)
	}
	var a, b []string
	var msg proto.Message
	rev, before := r.rev, r.sut.sab.strikes()
	r.both(func(s *Side) {
		if s == r.ref {
			a, msg = s.do(o, rev)
		} else {
			b, _ = s.do(o, rev)
		}
	})
	if h, ok := msg.(interface{ GetHeader() *pb.ResponseHeader }); ok && h.GetHeader() != nil {
		r.rev = max(r.rev, h.GetHeader().Revision)
	}
	if r.gen != nil {
		r.gen.observe(o, msg)
	}
	struck := r.sut.sab.strikes() > before
	if lines, _ := diff(a, b); struck && len(lines) == 0 {
		fmt.Fprintf(r.opsLog, "%d sabotage not in the answer; watch events show at the next settle\n", r.n)
	}
	if mayRevoke(o) && msg != nil {
		want, got := dropRevoked(r.ref, r.sut)
		a, b = append(a, want...), append(b, got...)
	}
	return r.judge(o, a, b)
}

// settle compares what the watch streams have brought.
func (r *runner) settle() error {
	if !slices.ContainsFunc(r.ref.streams[:], func(s *stream) bool { return s != nil }) {
		return nil
	}
	user := ""
	if r.gen != nil && r.gen.auth || r.ref.tokens["root"] != "" {
		user = "root"
	}
	put := &Op{Verb: "rpc", Method: "KV.Put", Req: &pb.PutRequest{Key: sentinelKey}, User: user}
	var a, b []string
	var msg proto.Message
	r.both(func(s *Side) {
		if s == r.ref {
			a, msg = s.do(put, 0)
		} else {
			b, _ = s.do(put, 0)
		}
	})
	if err := r.judge(put, a, b); err != nil {
		return err
	}
	var rev int64
	if p, ok := msg.(*pb.PutResponse); ok {
		rev = p.Header.Revision
		r.rev = max(r.rev, rev)
		if r.gen != nil {
			r.gen.rev = max(r.gen.rev, rev)
		}
	}
	a, b = settle(r.ref, r.sut, rev)
	return r.judge(&Op{Verb: "settle"}, a, b)
}

// judge compares two answers and books the difference.
func (r *runner) judge(o *Op, a, b []string) error {
	lines, shape := diff(a, b)
	refEnded, sutEnded := r.ref.ended(a), r.sut.ended(b)
	switch {
	case refEnded && sutEnded:
		if !r.quiet {
			fmt.Printf("note: op %d (seed %d) ended both servers; not counted: %s\n", r.n, *seed, o)
		}
		return r.recover()
	case refEnded:
		lines, shape = append(lines, "  ref has ended; see "+r.ref.log), "ref has ended"
	case sutEnded:
		lines, shape = append(lines, "  sut has ended; see "+r.sut.log), "sut has ended"
	}
	if len(lines) == 0 {
		return nil
	}
	kind := o.kind() + ": " + shape
	if o.Verb == "json" && shape == "body[].error" { // the form of all error bodies
		kind = "json, all paths: " + shape
	}
	for _, part := range strings.Split(*ignore, ",") {
		if part != "" && strings.Contains(kind, part) {
			return r.recover()
		}
	}
	r.all++
	if f := r.kinds[kind]; f != nil {
		f.count++
		return r.recover()
	}
	f := &found{kind: kind, op: r.n, count: 1, ops: slices.Clone(r.history)}
	r.kinds[kind] = f
	r.order = append(r.order, f)
	if r.quiet {
		return nil
	}
	f.file = filepath.Join(*out, fmt.Sprintf("replay-%d-%d.json", *seed, len(r.order)))
	save(f.file, f.ops)
	fmt.Printf("difference %d at op %d (seed %d): %s\n  op: %s\n", len(r.order), r.n, *seed, kind, o)
	for i, l := range lines {
		if i == 24 {
			fmt.Printf("  ... %d more lines\n", len(lines)-i)
			break
		}
		fmt.Printf("%.600s\n", l)
	}
	return r.recover()
}

// recover looks whether both still hold the same; if not, both start afresh, so that one
// difference is not found again in all that follows.
func (r *runner) recover() error {
	if r.quiet {
		return nil
	}
	sab := r.sut.sab
	r.sut.sab = nil
	defer func() { r.sut.sab = sab }()
	same := true
	for _, o := range []*Op{
		{Verb: "rpc", Method: "KV.Range", Req: &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}},
		{Verb: "rpc", Method: "Maintenance.HashKV", Req: &pb.HashKVRequest{}},
		{Verb: "rpc", Method: "Lease.LeaseLeases", Req: &pb.LeaseLeasesRequest{}},
		{Verb: "rpc", Method: "Cluster.MemberList", Req: &pb.MemberListRequest{}},
		{Verb: "rpc", Method: "Maintenance.Alarm", Req: &pb.AlarmRequest{}},
		{Verb: "rpc", Method: "Auth.AuthStatus", Req: &pb.AuthStatusRequest{}},
	} {
		if r.ref.cmd == nil || r.sut.cmd == nil || r.ref.dead() || r.sut.dead() {
			same = false
			break
		}
		o.User = "root"
		a, msg := r.ref.do(o, 0)
		b, _ := r.sut.do(o, 0)
		if lines, _ := diff(a, b); len(lines) > 0 || msg == nil {
			same = false
			break
		}
	}
	if same && r.streamsAgree() {
		return nil
	}
	if r.gen != nil {
		r.gen.reset()
	}
	return r.fresh()
}

// streamsAgree says whether the same watchers live on both sides.
func (r *runner) streamsAgree() bool {
	list := func(s *Side) (text string) {
		for i, st := range s.streams {
			if st != nil {
				st.mu.Lock()
				text += fmt.Sprintln(i, st.ended, slices.Sorted(maps.Keys(st.live)))
				st.mu.Unlock()
			}
		}
		return text
	}
	return list(r.ref) == list(r.sut)
}

func (r *runner) report(took time.Duration) bool {
	for i, f := range r.order {
		fmt.Printf("kind %d: %d times, first at op %d, %s (%d ops): %s\n", i+1, f.count, f.op, f.file, len(f.ops), f.kind)
	}
	fmt.Printf("%d ops in %.0f s, seed %d\n", r.n, took.Seconds(), *seed)
	if r.sut.sab != nil {
		fmt.Printf("sabotage: %d answers damaged, %d differences noticed\n", r.sut.sab.count, r.all)
	}
	if len(r.order) == 0 {
		fmt.Printf("ok: %d ops, 0 differences\n", r.n)
		return true
	}
	fmt.Printf("FAILED: %d ops, %d kinds of differences\n", r.n, len(r.order))
	return false
}

// minimise drops ops that the difference does not need, halves first, for at most two minutes.
func (r *runner) minimise(f *found) {
	deadline := time.Now().Add(2 * time.Minute)
	ops := f.ops
	for chunk := len(ops) / 2; chunk > 0; {
		dropped := false
		for at := 0; at < len(ops) && time.Now().Before(deadline); {
			try := slices.Concat(ops[:at], ops[min(at+chunk, len(ops)):])
			if r.shows(try, f.kind) {
				ops, dropped = try, true
			} else {
				at += chunk
			}
		}
		if !dropped || chunk > 1 {
			chunk /= 2
		}
	}
	f.ops = ops
	save(f.file, ops)
}

// shows runs ops on fresh servers and says whether the kind of difference appears.
func (r *runner) shows(ops []*Op, kind string) bool {
	t := &runner{ref: r.ref, sut: r.sut, kinds: map[string]*found{}, quiet: true}
	if t.fresh() != nil {
		return false
	}
	for _, o := range ops {
		if t.step(o) != nil {
			return false
		}
	}
	return t.settle() == nil && t.kinds[kind] != nil
}

func save(path string, ops []*Op) {
	b, err := json.MarshalIndent(ops, "", " ")
	if err == nil {
		err = os.WriteFile(path, b, 0o644)
	}
	if err != nil {
		fmt.Println("no replay file:", err)
	}
}

func load(path string) (ops []*Op, err error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return ops, json.Unmarshal(b, &ops)
}
