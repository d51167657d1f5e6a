// realload puts the loads of real users on an etcd cluster and prints one line of JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	v3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

var (
	endpoints = flag.String("endpoints", "", "comma-separated")
	certs     = flag.String("certs", "", "folder with ca.pem, cert.pem and key.pem")
	load      = flag.String("load", "kube", "kube, list, bulk, register, locks or neighbour")
	auth      = flag.Bool("auth", false, "turn authentication on and work as a user with one prefix")
	workers   = flag.Int("workers", 60, "concurrent callers")
	size      = flag.Int("size", 4096, "bytes of a value")
	length    = flag.Duration("for", 6*time.Second, "measured time")
	pause     = flag.Duration("pause", 0, "each caller's wait between two operations")
	wait      = flag.Bool("wait", false, "after the first line of output, wait for the end of the input")
	ctx       = context.Background()
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func connect(endpoint, user string) *v3.Client {
	info := transport.TLSInfo{TrustedCAFile: *certs + "/ca.pem", CertFile: *certs + "/cert.pem", KeyFile: *certs + "/key.pem"}
	return must(v3.New(v3.Config{Endpoints: []string{endpoint}, TLS: must(info.ClientConfig()), Username: user, Password: user,
		DialTimeout: 10 * time.Second, Logger: zap.NewNop()}))
}

func enableAuth(c *v3.Client) {
	for _, name := range []string{"root", "app"} {
		must(c.UserAdd(ctx, name, name))
		must(c.RoleAdd(ctx, name))
		must(c.UserGrantRole(ctx, name, name))
	}
	must(c.RoleGrantPermission(ctx, "app", "/registry/", "/registry0", v3.PermissionType(v3.PermReadWrite)))
	must(c.AuthEnable(ctx))
	time.Sleep(300 * time.Millisecond)
}

func key(i int) string { return fmt.Sprintf("/registry/pods/namespace-%03d/pod-%07d", i%100, i) }

func putMany(c *v3.Client, from int, value string) int64 {
	var ops []v3.Op
	for i := from; i < from+100; i++ {
		ops = append(ops, v3.OpPut(key(i), value))
	}
	return must(c.Txn(ctx).Then(ops...).Commit()).Header.Revision
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

func main() {
	flag.Parse()
	time.AfterFunc(*length+90*time.Second, func() { log.Fatal("the cluster does not answer") })
	addresses, user := strings.Split(*endpoints, ","), ""
	if *auth {
		enableAuth(connect(addresses[0], ""))
		user = "app"
	}
	var clients []*v3.Client
	for _, a := range addresses {
		clients = append(clients, connect(a, user))
	}
	raw := make([]byte, *size)
	rand.Read(raw)
	value := string(raw)
	const objects = 6000
	revisions := make([]int64, objects)
	for i := 0; i < objects; i += 100 {
		revision := putMany(clients[0], i, value)
		for j := range 100 {
			revisions[i+j] = revision
		}
	}
	var events, next, lists atomic.Int64
	var step func(c *v3.Client, worker int)
	switch *load {
	case "kube": // an apiserver's update, seen by one watch cache per member
		for _, c := range clients {
			watch := c.Watch(v3.WithRequireLeader(ctx), "/registry/pods/", v3.WithPrefix(), v3.WithPrevKV(), v3.WithRev(revisions[objects-1]+1))
			go func() {
				for r := range watch {
					events.Add(int64(len(r.Events)))
				}
			}()
		}
		step = func(c *v3.Client, w int) {
			i := rand.Intn(objects / *workers)**workers + w
			r := must(c.Txn(ctx).If(v3.Compare(v3.ModRevision(key(i)), "=", revisions[i])).Then(v3.OpPut(key(i), value)).Else(v3.OpGet(key(i))).Commit())
			if !r.Succeeded {
				log.Fatal("an update without a rival failed")
			}
			revisions[i] = r.Header.Revision
		}
	case "list": // a page of 500 objects
		step = func(c *v3.Client, _ int) {
			must(c.Get(ctx, key(rand.Intn(90)), v3.WithRange("/registry/pods0"), v3.WithLimit(500)))
		}
	case "bulk": // an import, 100 new keys per transaction
		step = func(c *v3.Client, _ int) { putMany(c, objects+int(next.Add(100)), value) }
	case "register": // a service registers, renews and leaves
		step = func(c *v3.Client, w int) {
			id := must(c.Grant(ctx, 60)).ID
			must(c.Put(ctx, fmt.Sprint("/registry/services/", w), value, v3.WithLease(id)))
			must(c.KeepAliveOnce(ctx, id))
			must(c.Revoke(ctx, id))
		}
	case "locks": // four callers contend for each mutex
		var locks []*concurrency.Mutex
		for w := range *workers {
			locks = append(locks, concurrency.NewMutex(must(concurrency.NewSession(clients[w%len(clients)])), fmt.Sprint("/registry/locks/", w/4)))
		}
		step = func(_ *v3.Client, w int) { must(0, locks[w].Lock(ctx)); must(0, locks[w].Unlock(ctx)) }
	case "neighbour": // small requests beside another client with 100 full lists under way
		greedy := connect(addresses[0], user)
		for range 100 {
			go func() {
				for {
					if _, err := greedy.Get(ctx, "/registry/pods/", v3.WithPrefix()); err == nil {
						lists.Add(1)
					}
				}
			}()
		}
		step = func(c *v3.Client, _ int) {
			must(c.Put(ctx, "/registry/leases/leader", "me"))
			must(c.Get(ctx, key(0), v3.WithRange("/registry/pods0"), v3.WithLimit(500)))
		}
	default:
		log.Fatal("unknown load")
	}
	fmt.Println("start")
	if *wait {
		must(io.ReadAll(os.Stdin))
	}
	start, cpuBefore := time.Now(), cpuSeconds()
	times := make([][]float64, *workers)
	var group sync.WaitGroup
	for w := range *workers {
		group.Go(func() {
			for t := time.Now(); t.Sub(start) < *length; t = time.Now() {
				step(clients[w%len(clients)], w)
				times[w] = append(times[w], time.Since(t).Seconds()*1e3)
				time.Sleep(*pause)
			}
		})
	}
	group.Wait()
	all := slices.Concat(times...)
	for *load == "kube" && events.Load() != int64(len(all)*len(clients)) {
		if time.Since(start) > *length+30*time.Second {
			log.Fatal("watchers did not get each event once")
		}
		time.Sleep(time.Millisecond)
	}
	slices.Sort(all)
	json.NewEncoder(os.Stdout).Encode(map[string]any{"ops": len(all), "rate": float64(len(all)) / time.Since(start).Seconds(),
		"p50": all[len(all)/2], "p99": all[len(all)*99/100], "lists": lists.Load(), "cpu_s": cpuSeconds() - cpuBefore})
}
