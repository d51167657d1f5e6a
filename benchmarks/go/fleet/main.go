// fleet puts the loads of large installations on an etcd cluster of three members.
//
// It is started by benchmarks/fleets.py, which owns the members. Each line on standard output is a request to
// benchmarks/fleets.py, and is confirmed by a line on standard input:
//
//	begin            a measured phase begins
//	end JSON         it has ended, with these figures
//	kill MEMBER      kill -9 a member
//	start MEMBER     start it again
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	v3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Positions in the list of endpoints.
const (
	leader = iota
	probed // the follower that the probe writes to; it is never killed
	spare  // the other follower
	members
)

var shapes = map[string]func(n int){
	"watchers": distinctWatchers,
	"fanout":   fanOut,
	"resume":   resumingWatchers,
	"sessions": sessions,
	"leases":   manyLeases,
	"expiry":   expiringLeases,
	"connect":  connectionStorm,
	"kube":     kubernetes,
	"reads":    pointReads,
	"store":    largeStore,
	"ceiling":  ceiling,
}

var (
	endpointList = flag.String("endpoints", "", "three URLs, comma-separated, the leader first")
	certs        = flag.String("certs", "", "folder with ca.pem, cert.pem and key.pem")
	shape        = flag.String("shape", "", "name of the load")
	size         = flag.Int("n", 0, "size of the load; its meaning depends on the shape")
	isProbe      = flag.Bool("probe", false, "run as the probe of a phase")
	patience     = flag.Duration("patience", 2*time.Minute, "longest wait for events or a member")

	endpoints []string
	ctx       = context.Background()
	replies   = bufio.NewReader(os.Stdin)
)

func main() {
	flag.Parse()
	endpoints = strings.Split(*endpointList, ",")
	if *isProbe {
		probe()
		return
	}
	run, known := shapes[*shape]
	if !known || len(endpoints) != members {
		log.Fatal("a known shape and three endpoints are needed")
	}
	run(*size)
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

// insist repeats a call until it succeeds. Elections must show in the figures, not end the run.
func insist[T any](call func(context.Context) (T, error)) T {
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		attempt, cancel := context.WithTimeout(ctx, 15*time.Second)
		v, err := call(attempt)
		cancel()
		if err == nil || time.Since(began) > *patience {
			return must(v, err)
		}
	}
}

func ask(words ...any) {
	fmt.Println(words...)
	must(replies.ReadString('\n'))
}

func connect(urls ...string) *v3.Client {
	info := transport.TLSInfo{TrustedCAFile: *certs + "/ca.pem", CertFile: *certs + "/cert.pem", KeyFile: *certs + "/key.pem"}
	return must(v3.New(v3.Config{Endpoints: urls, TLS: must(info.ClientConfig()), DialTimeout: *patience, Logger: zap.NewNop()}))
}

// connectMany returns clients with one established connection each, to the members in turns.
func connectMany(count int) []*v3.Client {
	clients := make([]*v3.Client, count)
	each(count, 16, func(i int) {
		clients[i] = connect(endpoints[i%members])
		get(clients[i], "hello", v3.WithSerializable())
	})
	return clients
}

// each calls do(0) to do(count-1) from this many goroutines.
func each(count, callers int, do func(i int)) {
	var next atomic.Int64
	var group sync.WaitGroup
	for range min(callers, count) {
		group.Go(func() {
			for i := int(next.Add(1)) - 1; i < count; i = int(next.Add(1)) - 1 {
				do(i)
			}
		})
	}
	group.Wait()
}

// await waits until the counter has reached its goal, and returns by how much it fell short.
func await(counter *atomic.Int64, goal int) int {
	for began := time.Now(); counter.Load() < int64(goal) && time.Since(began) < *patience; {
		time.Sleep(5 * time.Millisecond)
	}
	return goal - int(counter.Load())
}

func randomValue(bytes int) string {
	raw := make([]byte, bytes)
	rand.Read(raw)
	return string(raw)
}

func get(c *v3.Client, key string, options ...v3.OpOption) *v3.GetResponse {
	return insist(func(ctx context.Context) (*v3.GetResponse, error) { return c.Get(ctx, key, options...) })
}

func put(c *v3.Client, key, value string, options ...v3.OpOption) *v3.PutResponse {
	return insist(func(ctx context.Context) (*v3.PutResponse, error) { return c.Put(ctx, key, value, options...) })
}

// fill applies op(0) to op(count-1) in transactions of the given length.
func fill(c *v3.Client, count, length int, op func(i int) v3.Op) {
	each((count+length-1)/length, 8, func(batch int) {
		var ops []v3.Op
		for i := batch * length; i < min(count, (batch+1)*length); i++ {
			ops = append(ops, op(i))
		}
		insist(func(ctx context.Context) (*v3.TxnResponse, error) { return c.Txn(ctx).Then(ops...).Commit() })
	})
}

// figures are the results of a phase. "ops" is what CPU time is divided by.
type figures map[string]any

// probe puts a key five times a second until its input ends, and prints what it has seen.
// It has a process of its own, where it does not wait behind the load's goroutines.
func probe() {
	c := connect(endpoints[probed])
	term := func() uint64 { return put(c, "probe", "x").Header.RaftTerm }
	firstTerm := term()
	var longest time.Duration
	done := make(chan error)
	go func() { _, err := replies.ReadByte(); done <- err }()
	fmt.Println("ready")
	for {
		sent := time.Now()
		term()
		longest = max(longest, time.Since(sent))
		select {
		case <-done:
			fmt.Println(longest.Seconds(), term()-firstTerm)
			return
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// phase measures work beside a probe.
func phase(name string, work func() figures) {
	prober := exec.Command(must(os.Executable()), "-probe", "-certs", *certs, "-endpoints", *endpointList)
	prober.Stderr = os.Stderr
	input, output := must(prober.StdinPipe()), bufio.NewReader(must(prober.StdoutPipe()))
	must(0, prober.Start())
	must(output.ReadString('\n'))
	ask("begin")
	began := time.Now()
	result := work()
	result["wall"] = time.Since(began).Seconds()
	must(0, input.Close())
	var longest float64
	var elections int
	must(fmt.Fscan(output, &longest, &elections))
	must(0, prober.Wait())
	result["phase"], result["probe"], result["elections"] = name, longest, elections
	ask("end", string(must(json.Marshal(result))))
}
