package main

// Clients with clientv3's default settings, which count their failed calls, their dropped
// connections and their lost leases.

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

const (
	callTimeout  = 5 * time.Second // etcdctl's default
	setUpTimeout = 60 * time.Second
)

type options struct {
	bytesPerS      int      // the speed at which each connection is read; 0 for no limit
	endpoints      []string // default: all
	user, password string   // default: the task's login
}

type client struct {
	*clientv3.Client
	r *run
}

func (r *run) tls() *tls.Config {
	if r.Login.CACert == "" {
		return nil
	}
	return must(transport.TLSInfo{TrustedCAFile: r.Login.CACert, CertFile: r.Login.Cert, KeyFile: r.Login.Key}.ClientConfig())
}

func (r *run) connect(o options, timeout time.Duration) (*client, error) {
	if o.endpoints == nil {
		o.endpoints = r.Endpoints
	}
	if o.user == "" {
		o.user, o.password = r.Login.User, r.Login.Password
	}
	var dialed sync.Map
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		connection, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		if _, again := dialed.Swap(address, true); again && !r.isDisturbed(address) {
			r.lose("dropped connections", 1)
		}
		if o.bytesPerS > 0 {
			connection.(*net.TCPConn).SetReadBuffer(64 << 10)
			return slowLink{connection, o.bytesPerS}, nil
		}
		return connection, nil
	}
	c, err := clientv3.New(clientv3.Config{
		Endpoints: o.endpoints, TLS: r.tls(), Username: o.user, Password: o.password,
		DialTimeout: timeout, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	})
	return &client{c, r}, err
}

func (r *run) mustConnect(o options) *client { return must(r.connect(o, setUpTimeout)) }

// at returns a client of one member.
func (r *run) at(member int) *client {
	return r.mustConnect(options{endpoints: r.Endpoints[member : member+1]})
}

// atEach returns a client of each member, except that the first stands in for a dead one.
func (r *run) atEach() (clients []*client) {
	for member := range r.Endpoints {
		if c, err := r.connect(options{endpoints: r.Endpoints[member : member+1]}, callTimeout); err == nil {
			clients = append(clients, c)
		} else {
			clients = append(clients, r.admin)
		}
	}
	return clients
}

func (r *run) isDisturbed(address string) bool {
	return r.hasDisturbed(slices.IndexFunc(r.Endpoints, func(url string) bool { return strings.HasSuffix(url, address) }))
}

type slowLink struct {
	net.Conn
	bytesPerS int
}

func (l slowLink) Read(buffer []byte) (int, error) {
	size, err := l.Conn.Read(buffer[:min(len(buffer), l.bytesPerS/10)])
	time.Sleep(time.Duration(size) * time.Second / time.Duration(l.bytesPerS))
	return size, err
}

// call counts a failure under the call's name and the error's kind.
func (r *run) call(name string, timeout time.Duration, do func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := do(ctx)
	r.mutex.Lock()
	r.calls++
	r.mutex.Unlock()
	if err != nil {
		r.lose(fmt.Sprintf("failed %s: %s", name, kind(err)), 1)
	}
	return err == nil
}

func kind(err error) string {
	if _, isEtcds := errors.AsType[rpctypes.EtcdError](err); isEtcds {
		return err.Error()
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "DeadlineExceeded"
	}
	return status.Code(err).String()
}

func (c *client) do(name string, timeout time.Duration, op clientv3.Op) bool {
	return c.r.call(name, timeout, func(ctx context.Context) error {
		_, err := c.Do(ctx, op)
		return err
	})
}

// insist repeats a step of the set-up or of the count until it succeeds.
func insist[T any](do func(context.Context) (T, error)) T {
	for end := time.Now().Add(setUpTimeout); ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*callTimeout)
		value, err := do(ctx)
		cancel()
		if err == nil {
			return value
		}
		if time.Now().After(end) {
			log.Panic(err)
		}
	}
}

// fill puts so many keys with values of that size below the prefix.
func (r *run) fill(prefix string, keys, size int, with ...clientv3.OpOption) {
	value, step := strings.Repeat("v", size), min(128, 1_000_000/size)
	together((keys+step-1)/step, 2, func(n int) {
		var puts []clientv3.Op
		for key := n * step; key < min(keys, (n+1)*step); key++ {
			puts = append(puts, clientv3.OpPut(numbered(prefix, key), value, with...))
		}
		insist(func(ctx context.Context) (*clientv3.TxnResponse, error) {
			return r.admin.Txn(ctx).Then(puts...).Commit()
		})
	})
}

// numbered returns a key. Their order differs from that of the numbers, as with real names.
func numbered(prefix string, n int) string {
	return fmt.Sprintf("%s%08x", prefix, uint32(n)*2654435761)
}

type leader struct {
	*clientv3.StatusResponse
	member int
}

func (r *run) status(member int) (*clientv3.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	c, err := r.connect(options{endpoints: r.Endpoints[member : member+1]}, callTimeout)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.maintenance().Status(ctx, "")
}

// maintenance uses the client's own connections. The usual methods dial a new one for each call.
func (c *client) maintenance() clientv3.Maintenance {
	return clientv3.NewMaintenanceFromMaintenanceClient(clientv3.RetryMaintenanceClient(c.Client, c.ActiveConnection()), c.Client)
}

func (r *run) leader() leader {
	return insist(func(context.Context) (leader, error) {
		for member := range r.Endpoints {
			if found, err := r.status(member); err == nil && found.Leader == found.Header.MemberId {
				return leader{found, member}, nil
			}
		}
		return leader{}, errors.New("no leader")
	})
}

func (r *run) follower() int { return (r.leader().member + 1) % len(r.Endpoints) }

func (c *client) grant(ttlS int64) clientv3.LeaseID {
	return insist(func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) { return c.Grant(ctx, ttlS) }).ID
}

// hold renews a lease until the shape ends. It is lost if the client gives it up before.
func (c *client) hold(lease clientv3.LeaseID) {
	answers := must(c.KeepAlive(c.r.ctx, lease))
	c.r.background.Go(func() {
		for range answers {
		}
		if c.r.ctx.Err() == nil {
			c.r.lose("lost leases", 1)
		}
	})
}

// bystander runs a modest program beside every shape: it writes, reads, watches and holds a lease.
func (r *run) bystander() {
	// A client takes the members in turn. With one for both kinds of call, a disturbed member out of
	// four would get nearly only writes, or nearly only reads.
	c, reader := r.mustConnect(options{}), r.mustConnect(options{})
	c.hold(c.grant(10))
	// A read does not wait for a write: a server that stalls its writes would be spared the reads.
	r.repeat(100*time.Millisecond, func() { c.do("put", callTimeout, clientv3.OpPut("bystander", "value")) })
	r.repeat(100*time.Millisecond, func() { reader.do("get", callTimeout, clientv3.OpGet("bystander")) })
	r.background.Go(func() {
		for range c.Watch(r.ctx, "bystander") {
		}
		if r.ctx.Err() == nil {
			r.lose("ended watches", 1)
		}
	})
}
