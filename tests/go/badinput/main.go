// Command badinput sends malformed and abusive input to one etcd member and sees
// that it lives, stays small, and answers what Go etcd answers (expected.json).
package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"corum.invalid/tests/badinput/internal/cluster"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	bin     = flag.String("bin", "", "folder with the etcd binary to judge")
	out     = flag.String("out", "badinput-out", "folder for the member's log")
	seed    = flag.Int64("seed", 1, "seed of the random input")
	only    = flag.String("only", "", "comma-separated groups to run (default all)")
	v2      = flag.Bool("v2", false, "start with --enable-v2=true and send bad v2 requests too")
	extra   = flag.String("etcd-flags", "", "further flags, space-separated")
	skip    = flag.String("skip", "", "comma-separated inputs not to send, by the name --verbose shows (for known crashes)")
	growth  = flag.Int64("growth", 64, "MiB by which the resident memory may grow in one group")
	verbose = flag.Bool("verbose", false, "print every answer")
	learn   = flag.String("learn", "", "write the answers, added to those already expected, to this file (run it on a reference etcd)")
)

//go:embed expected.json
var expectedJSON []byte

// target is the member under attack.
type target struct {
	c            *cluster.Cluster
	m            *cluster.Member
	cli          *clientv3.Client
	rng          *rand.Rand
	mu           sync.Mutex
	inputs       int
	crashes      int
	poisoned     int // crashes that a restart on the same data did not survive
	answers      map[string]string
	member, clus uint64
}

// answer records what the server said to a named input; compared with expected.json at the end.
func (t *target) answer(name, got string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !strings.Contains(got, "OK") && t.fallen() {
		got = "CRASH"
	}
	t.inputs++
	t.answers[name] = got
	if *verbose {
		fmt.Printf("    %-48s %s\n", name, got)
	}
}

// settle gives a garbage collector some time to get below the limit.
func (t *target) settle(before int64) (after int64) {
	for i := 0; i < 12; i++ {
		if after = t.m.RSS(); after-before <= *growth<<20 {
			break
		}
		time.Sleep(250 * time.Millisecond)
	}
	return after
}

// fallen says whether the process has ended; if so it is started again, with
// fresh data where it does not come back on the old.
func (t *target) fallen() bool {
	time.Sleep(20 * time.Millisecond)
	if up, _ := t.m.State(); up {
		return false
	}
	t.crashes++
	for try := 0; try < 2; try++ {
		if t.c.Start(0) == nil && t.c.WaitHealthy(15*time.Second) == nil {
			break
		}
		t.poisoned++
		t.c.Kill(0)
		_ = t.c.Wipe(0)
	}
	return true
}

// sent counts inputs whose answer does not matter.
func (t *target) sent(n int) { t.mu.Lock(); t.inputs += n; t.mu.Unlock() }

// skipped says whether an input is not to be sent.
func skipped(name string) bool { return slices.Contains(strings.Split(*skip, ","), name) }

type group struct {
	name string
	run  func(*target)
}

var groups = []group{
	{"client-random", func(t *target) { randomBytes(t, t.m.Client) }},
	{"client-http", func(t *target) { badHTTP(t, t.m.Client) }},
	{"client-http2", func(t *target) { badHTTP2(t, t.m.Client) }},
	{"grpc-frames", grpcFrames},
	{"grpc-api", apiErrors},
	{"watch", watchErrors},
	{"gateway", gateway},
	{"paths", paths},
	{"v2", v2Keys},
	{"slow-loris", slowLoris},
	{"idle", idle},
	{"half-open", halfOpen},
	{"peer-random", func(t *target) { randomBytes(t, t.m.Peer) }},
	{"peer-http", func(t *target) { badHTTP(t, t.m.Peer) }},
	{"peer-raft", peerRaft},
}

func main() {
	flag.Parse()
	if *bin == "" {
		fmt.Fprintln(os.Stderr, "usage: badinput --bin DIR [flags]; see --help")
		os.Exit(2)
	}
	ok, err := attack()
	if err != nil {
		fmt.Println("failed:", err)
	}
	if err != nil || !ok {
		os.Exit(1)
	}
}

func attack() (bool, error) {
	expected := map[string][]string{}
	if err := json.Unmarshal(expectedJSON, &expected); err != nil {
		return false, err
	}
	// 1000 connections and more: both sides need descriptors.
	var lim syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &lim) == nil && lim.Cur < 8192 {
		lim.Cur = min(lim.Max, 8192)
		_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &lim)
	}
	if err := os.MkdirAll(*out, 0o755); err != nil {
		return false, err
	}
	flags := strings.Fields(*extra)
	if *v2 {
		flags = append(flags, "--enable-v2=true")
	}
	c, err := cluster.New(cluster.Config{Bin: *bin, Members: 1, LogDir: *out, Heartbeat: 100 * time.Millisecond, Election: time.Second, Extra: flags})
	if err != nil {
		return false, err
	}
	defer c.Stop(false)
	sig := make(chan os.Signal, 1)
	signal.Notify(sig, os.Interrupt, syscall.SIGTERM)
	go func() { <-sig; c.Stop(false); os.Exit(130) }()
	if err := c.Start(0); err != nil {
		return false, err
	}
	if err := c.WaitHealthy(60 * time.Second); err != nil {
		return false, err
	}
	t := &target{c: c, m: c.Members[0], rng: rand.New(rand.NewSource(*seed)), answers: map[string]string{}}
	if t.cli, err = c.Dial(); err != nil {
		return false, err
	}
	defer t.cli.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	st, err := t.cli.Status(ctx, t.m.Client)
	cancel()
	if err != nil {
		return false, err
	}
	t.member, t.clus = st.Header.MemberId, st.Header.ClusterId

	wrong := 0
	for _, g := range groups {
		if (*only != "" && !slices.Contains(strings.Split(*only, ","), g.name)) || (g.name == "v2" && !*v2) {
			continue
		}
		before, n, start := t.m.RSS(), t.inputs, time.Now()
		g.run(t)
		after := t.settle(before)
		if after-before > *growth<<20 { // a heap's high-water mark, or a leak? a leak grows again
			fmt.Printf("%-14s resident %d -> %d MiB, over the limit: once more\n", g.name, before>>20, after>>20)
			before = after
			g.run(t)
			after = t.settle(before)
		}
		trouble := t.alive()
		if after-before > *growth<<20 {
			trouble = append(trouble, fmt.Sprintf("resident memory grew from %d to %d MiB", before>>20, after>>20))
		}
		fmt.Printf("%-14s %4d inputs in %4.1f s, resident %d -> %d MiB, %d troubles\n", g.name, t.inputs-n, time.Since(start).Seconds(), before>>20, after>>20, len(trouble))
		for _, x := range trouble {
			fmt.Printf("    TROUBLE after %s: %s\n", g.name, x)
		}
		wrong += len(trouble)
		if t.fallen() {
			wrong++
		}
	}
	for name, got := range t.answers {
		if got == "CRASH" {
			fmt.Println("CRASH at", name)
		}
	}
	if t.poisoned > 0 {
		fmt.Printf("CRASH on every restart, %d times: the input had got into the log\n", t.poisoned)
	}
	if *learn != "" {
		return true, write(*learn, expected, t.answers)
	}
	var names []string
	for n := range t.answers {
		names = append(names, n)
	}
	slices.Sort(names)
	for _, n := range names {
		want := expected[n]
		if len(want) == 0 && t.answers[n] != "CRASH" {
			continue // Go etcd itself gives no sane answer: to live on is enough
		}
		if !slices.ContainsFunc(want, func(w string) bool { return match(w, t.answers[n]) }) {
			wrong++
			fmt.Printf("WRONG %s: answered %q, Go etcd answers %q\n", n, t.answers[n], want)
		}
	}
	word := "ok"
	if wrong > 0 || t.crashes > 0 {
		word = "FAILED"
	}
	fmt.Printf("%s: %d inputs (%d with a judged answer), %d crashes, %d wrong answers\n", word, t.inputs, len(names), t.crashes, wrong)
	return word == "ok", nil
}

// match compares an answer with an expected one: the code before ": " always, the
// text after it where it is etcd's own, because clients tell errors by that text.
func match(want, got string) bool {
	wc, wt, _ := strings.Cut(want, ": ")
	gc, gt, _ := strings.Cut(got, ": ")
	return wc == gc && (wt == gt || !strings.HasPrefix(wt, "etcdserver: "))
}

func write(path string, expected map[string][]string, answers map[string]string) error {
	for n, got := range answers {
		if got == "CRASH" || strings.HasPrefix(got, "no: ") || got == "THE FILE" {
			continue // nobody's reference
		}
		if !slices.ContainsFunc(expected[n], func(w string) bool { return match(w, got) }) {
			expected[n] = append(expected[n], got)
		}
	}
	b, err := json.MarshalIndent(expected, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(b, '\n'), 0o644)
}

// alive checks that the member still runs, says it is healthy, and serves a put and a get.
func (t *target) alive() (trouble []string) {
	if up, _ := t.m.State(); !up {
		return []string{"the process is gone"}
	}
	hc := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	if r, err := hc.Get("http://" + t.m.Client + "/health"); err != nil {
		trouble = append(trouble, "/health: "+err.Error())
	} else {
		b, _ := io.ReadAll(r.Body)
		r.Body.Close()
		if r.StatusCode != 200 || !strings.Contains(string(b), `"health":"true"`) {
			trouble = append(trouble, fmt.Sprintf("/health: %d %s", r.StatusCode, b))
		}
	}
	cli, err := t.c.Dial()
	if err != nil {
		return append(trouble, err.Error())
	}
	defer cli.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	val := fmt.Sprint(time.Now().UnixNano())
	if _, err := cli.Put(ctx, "alive", val); err != nil {
		trouble = append(trouble, "put: "+err.Error())
	}
	if g, err := cli.Get(ctx, "alive"); err != nil || len(g.Kvs) != 1 || string(g.Kvs[0].Value) != val {
		trouble = append(trouble, fmt.Sprintf("get after put: %v %v", g, err))
	}
	return trouble
}
