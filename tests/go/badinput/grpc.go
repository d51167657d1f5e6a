package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

const put = "/etcdserverpb.KV/Put"

// h2c speaks HTTP/2 without TLS; it lets the body and headers be as wrong as we like.
var h2c = &http.Client{Timeout: 3 * time.Second, Transport: &http2.Transport{
	AllowHTTP: true, DisableCompression: true,
	DialTLSContext: func(ctx context.Context, network, addr string, _ *tls.Config) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, network, addr)
	},
}}

// call posts a body to a gRPC method and returns "grpc CODE: message", or the
// HTTP status when there is no gRPC status.
func (t *target) call(method, path string, body []byte, hdr map[string]string) string {
	req, err := http.NewRequest(method, "http://"+t.m.Client+path, bytes.NewReader(body))
	if err != nil {
		return err.Error()
	}
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("Te", "trailers")
	for k, v := range hdr {
		if v == "" {
			req.Header.Del(k)
		} else {
			req.Header.Set(k, v)
		}
	}
	resp, err := h2c.Do(req)
	if err != nil {
		if strings.Contains(err.Error(), "Timeout") || strings.Contains(err.Error(), "deadline") {
			return "timeout"
		}
		return "connection error" // stream or connection reset
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 8<<20))
	code, msg := resp.Trailer.Get("Grpc-Status"), resp.Trailer.Get("Grpc-Message")
	if code == "" {
		code, msg = resp.Header.Get("Grpc-Status"), resp.Header.Get("Grpc-Message")
	}
	if code == "" {
		return fmt.Sprintf("http %d", resp.StatusCode)
	}
	n, _ := strconv.Atoi(code)
	if m, err := url.PathUnescape(msg); err == nil {
		msg = m
	}
	return fmt.Sprintf("grpc %s: %s", codes.Code(n), msg)
}

func frame(flag byte, b []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{flag}, uint32(len(b))), b...)
}

func marshal(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

func grpcFrames(t *target) {
	good := marshal(&pb.PutRequest{Key: []byte("bad/x"), Value: []byte("v")})
	value := func(n int) []byte {
		return frame(0, marshal(&pb.PutRequest{Key: []byte("bad/big"), Value: make([]byte, n)}))
	}
	var zipped, bomb bytes.Buffer
	z := gzip.NewWriter(&zipped)
	_, _ = z.Write(good)
	z.Close()
	z = gzip.NewWriter(&bomb)
	_, _ = z.Write(marshal(&pb.PutRequest{Key: []byte("bad/bomb"), Value: make([]byte, 64<<20)}))
	z.Close()
	gz := map[string]string{"Grpc-Encoding": "gzip"}
	type in struct {
		name, method, path string
		body               []byte
		hdr                map[string]string
	}
	ins := []in{
		{"good", "POST", put, frame(0, good), nil},
		{"empty body", "POST", put, nil, nil},
		{"short prefix", "POST", put, []byte{0, 0, 0}, nil},
		{"length beyond body", "POST", put, append([]byte{0, 0, 0, 0, 200}, good...), nil},
		{"length 2^32-1", "POST", put, append([]byte{0, 255, 255, 255, 255}, good...), nil},
		{"length 1 GiB", "POST", put, append([]byte{0, 64, 0, 0, 0}, good...), nil},
		{"flag 7", "POST", put, frame(7, good), nil},
		{"compressed without encoding", "POST", put, frame(1, good), nil},
		{"gzip", "POST", put, frame(1, zipped.Bytes()), gz},
		{"gzip of garbage", "POST", put, frame(1, []byte("not gzip at all")), gz},
		{"gzip cut short", "POST", put, frame(1, zipped.Bytes()[:zipped.Len()-6]), gz},
		{"gzip of 64 MiB", "POST", put, frame(1, bomb.Bytes()), gz},
		{"unknown encoding", "POST", put, frame(1, good), map[string]string{"Grpc-Encoding": "snappy"}},
		{"two messages", "POST", put, append(frame(0, good), frame(0, good)...), nil},
		{"bytes behind the message", "POST", put, append(frame(0, good), 1, 2), nil},
		{"protobuf cut short", "POST", put, frame(0, good[:len(good)-1]), nil},
		{"protobuf field 0", "POST", put, frame(0, []byte{0x00, 0x01}), nil},
		{"protobuf varint too long", "POST", put, frame(0, bytes.Repeat([]byte{0xff}, 20)), nil},
		{"protobuf wrong wire type", "POST", put, frame(0, []byte{0x08, 0x01}), nil},
		{"protobuf wire type 7", "POST", put, frame(0, []byte{0x0f}), nil},
		{"protobuf length 2^63", "POST", put, frame(0, []byte{0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f}), nil},
		{"protobuf end group", "POST", put, frame(0, []byte{0x0c}), nil},
		{"protobuf unknown field", "POST", put, frame(0, append(bytes.Clone(good), 0xf8, 0x07, 0x01)), nil},
		{"protobuf deep groups", "POST", put, frame(0, append(bytes.Clone(good), bytes.Repeat([]byte{0xfb, 0x07}, 20000)...)), nil},
		{"1.4 MiB", "POST", put, value(1400 << 10), nil},
		{"1.6 MiB", "POST", put, value(1600 << 10), nil},
		{"3 MiB", "POST", put, value(3 << 20), nil},
		{"20 MiB", "POST", put, value(20 << 20), nil},
		{"unknown method", "POST", "/etcdserverpb.KV/Nope", frame(0, good), nil},
		{"unknown service", "POST", "/nope.Nope/Put", frame(0, good), nil},
		{"path without method", "POST", "/etcdserverpb.KV", frame(0, good), nil},
		{"path /", "POST", "/", frame(0, good), nil},
		{"path //", "POST", "//etcdserverpb.KV//Put", frame(0, good), nil},
		{"path in lower case", "POST", "/etcdserverpb.kv/put", frame(0, good), nil},
		{"method GET", "GET", put, nil, nil},
		{"content type text", "POST", put, frame(0, good), map[string]string{"Content-Type": "text/plain"}},
		{"content type none", "POST", put, frame(0, good), map[string]string{"Content-Type": ""}},
		{"content type +json", "POST", put, frame(0, good), map[string]string{"Content-Type": "application/grpc+json"}},
		{"content type +proto", "POST", put, frame(0, good), map[string]string{"Content-Type": "application/grpc+proto"}},
		{"content type grpcx", "POST", put, frame(0, good), map[string]string{"Content-Type": "application/grpcx"}},
		{"no te", "POST", put, frame(0, good), map[string]string{"Te": ""}},
		{"timeout abc", "POST", put, frame(0, good), map[string]string{"Grpc-Timeout": "abc"}},
		{"timeout 9 digits", "POST", put, frame(0, good), map[string]string{"Grpc-Timeout": "999999999S"}},
		{"timeout negative", "POST", put, frame(0, good), map[string]string{"Grpc-Timeout": "-1S"}},
		{"timeout empty unit", "POST", put, frame(0, good), map[string]string{"Grpc-Timeout": "10"}},
		{"bad -bin header", "POST", put, frame(0, good), map[string]string{"X-Bin": "####"}},
		{"garbage token", "POST", put, frame(0, good), map[string]string{"Token": "garbage"}},
		{"lock unknown lease", "POST", "/v3lockpb.Lock/Lock", frame(0, []byte{0x0a, 1, 'n', 0x10, 0x63}), nil},
		{"unlock unknown key", "POST", "/v3lockpb.Lock/Unlock", frame(0, []byte{0x0a, 1, 'k'}), nil},
		{"unlock empty key", "POST", "/v3lockpb.Lock/Unlock", frame(0, nil), nil},
		{"election campaign unknown lease", "POST", "/v3electionpb.Election/Campaign", frame(0, []byte{0x0a, 1, 'n', 0x10, 0x63}), nil},
		{"election no leader", "POST", "/v3electionpb.Election/Leader", frame(0, []byte{0x0a, 4, 'n', 'o', 'n', 'e'}), nil},
		{"election proclaim nobody", "POST", "/v3electionpb.Election/Proclaim", frame(0, nil), nil},
		{"election resign nobody", "POST", "/v3electionpb.Election/Resign", frame(0, nil), nil},
	}
	for _, x := range ins {
		if skipped("grpc " + x.name) {
			continue
		}
		t.answer("grpc "+x.name, t.call(x.method, x.path, x.body, x.hdr))
	}
	// Metadata beyond every limit: the answer depends on the HTTP/2 stack, so it is not judged.
	t.call("POST", put, frame(0, good), map[string]string{"X-Big": strings.Repeat("m", 15<<20)})
	t.sent(1)
	// Random messages to every kind of method, streams included.
	methods := []string{put, "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Txn", "/etcdserverpb.KV/DeleteRange", "/etcdserverpb.KV/Compact",
		"/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive", "/etcdserverpb.Lease/LeaseTimeToLive",
		"/etcdserverpb.Cluster/MemberUpdate", "/etcdserverpb.Auth/UserAdd", "/etcdserverpb.Maintenance/HashKV", "/etcdserverpb.Maintenance/Alarm"}
	var msgs [][]byte
	for i := 0; i < 20*len(methods); i++ {
		b := make([]byte, t.rng.Intn(60))
		t.rng.Read(b)
		if i%2 == 0 && len(b) > 2 { // a plausible start: a length-delimited field 1
			b[0], b[1] = 0x0a, byte(len(b)-2)
		}
		msgs = append(msgs, b)
	}
	each(len(msgs), func(i int) { t.call("POST", methods[i%len(methods)], frame(0, msgs[i]), nil) })
	t.sent(len(msgs))
}

// sorted walks a table in a fixed order, so that a crash is laid to the right input.
func sorted[V any](m map[string]V, f func(string, V)) {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		f(k, m[k])
	}
}

func grpcErr(err error) string {
	s := status.Convert(err)
	return fmt.Sprintf("grpc %s: %s", s.Code(), s.Message())
}

// apiErrors sends well-formed requests that etcd must refuse (or, where it does, accept).
func apiErrors(t *target) {
	conn := t.cli.ActiveConnection()
	kv, lease, auth := pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewAuthClient(conn)
	cl, mt := pb.NewClusterClient(conn), pb.NewMaintenanceClient(conn)
	try := func(name string, f func(context.Context) (any, error)) {
		if skipped("api " + name) {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_, err := f(ctx)
		t.answer("api "+name, grpcErr(err))
	}
	get := func(key string) *clientv3.GetResponse {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		g, err := t.cli.Get(ctx, key)
		if err != nil {
			return &clientv3.GetResponse{Header: &pb.ResponseHeader{}}
		}
		return g
	}
	k, v := []byte("bad/k"), []byte("v")
	putOp := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: v}}}
	}
	rangeOp := func(r *pb.RangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
	}
	delOp := func(from, to string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(from), RangeEnd: []byte(to)}}}
	}
	puts := func(n int) (ops []*pb.RequestOp) {
		for i := 0; i < n; i++ {
			ops = append(ops, putOp(fmt.Sprintf("bad/%d", i)))
		}
		return ops
	}
	cmps := func(n int) (out []*pb.Compare) {
		for i := 0; i < n; i++ {
			out = append(out, &pb.Compare{Key: k, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 1}})
		}
		return out
	}
	nested := func(depth int) *pb.TxnRequest {
		r := &pb.TxnRequest{Success: puts(1)}
		for i := 0; i < depth; i++ {
			r = &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}}}
		}
		return r
	}

	sorted(map[string]*pb.PutRequest{
		"empty key": {Value: v}, "unknown lease": {Key: k, Lease: 12345}, "negative lease": {Key: k, Lease: -1},
		"ignore_value with value": {Key: k, Value: v, IgnoreValue: true}, "ignore_lease with lease": {Key: k, Lease: 7, IgnoreLease: true},
		"ignore_value of absent key": {Key: []byte("bad/none"), IgnoreValue: true}, "ignore_lease of absent key": {Key: []byte("bad/none"), IgnoreLease: true},
		"key of 1 MiB": {Key: bytes.Repeat([]byte("k"), 1<<20)}, "key of zero bytes": {Key: []byte{0, 0, 0}}, "key not UTF-8": {Key: []byte{0xff, 0xfe}},
	}, func(name string, r *pb.PutRequest) {
		try("put "+name, func(c context.Context) (any, error) { return kv.Put(c, r) })
	})
	sorted(map[string]*pb.RangeRequest{
		"empty key": {}, "future revision": {Key: k, Revision: math.MaxInt64}, "negative revision": {Key: k, Revision: -5},
		"negative limit": {Key: k, Limit: -5}, "sort order 99": {Key: k, SortOrder: 99}, "sort target 99": {Key: k, SortTarget: 99, SortOrder: 1},
		"sort order -1": {Key: k, SortOrder: -1}, "inverted": {Key: []byte("z"), RangeEnd: []byte("a")}, "limit max": {Key: k, Limit: math.MaxInt64},
		"revision filters crossed": {Key: k, MinModRevision: 9, MaxModRevision: 3}, "negative filters": {Key: k, MinCreateRevision: -9, MaxCreateRevision: -3},
		"keys and count only": {Key: k, KeysOnly: true, CountOnly: true},
	}, func(name string, r *pb.RangeRequest) {
		try("range "+name, func(c context.Context) (any, error) { return kv.Range(c, r) })
	})
	try("delete empty key", func(c context.Context) (any, error) { return kv.DeleteRange(c, &pb.DeleteRangeRequest{}) })
	try("delete inverted", func(c context.Context) (any, error) {
		return kv.DeleteRange(c, &pb.DeleteRangeRequest{Key: []byte("z"), RangeEnd: []byte("a")})
	})
	sorted(map[string]*pb.TxnRequest{
		"empty": {}, "128 puts": {Success: puts(128)}, "129 puts": {Success: puts(129)}, "129 puts in failure": {Failure: puts(129)},
		"128 compares": {Compare: cmps(128)}, "129 compares": {Compare: cmps(129)}, "5000 puts": {Success: puts(5000)},
		"duplicate key": {Success: append(puts(1), puts(1)...)}, "put under delete range": {Success: append(puts(1), delOp("bad/", "bad0"))},
		"delete range before put":    {Success: append([]*pb.RequestOp{delOp("bad/", "bad0")}, puts(1)...)},
		"same delete twice":          {Success: []*pb.RequestOp{delOp("bad/", "bad0"), delOp("bad/", "bad0")}},
		"duplicate in nested":        {Success: append(puts(1), &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: puts(1)}}})},
		"same key in both branches":  {Success: puts(1), Failure: puts(1)},
		"op without request":         {Success: []*pb.RequestOp{{}}},
		"put of empty key":           {Success: []*pb.RequestOp{putOp("")}},
		"range of empty key":         {Success: []*pb.RequestOp{rangeOp(&pb.RangeRequest{})}},
		"delete of empty key":        {Success: []*pb.RequestOp{delOp("", "")}},
		"range of future revision":   {Success: []*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: k, Revision: math.MaxInt64})}},
		"future range after put":     {Success: []*pb.RequestOp{putOp("bad/torn"), rangeOp(&pb.RangeRequest{Key: k, Revision: math.MaxInt64})}},
		"range with sort order 99":   {Success: []*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: k, SortOrder: 99})}},
		"put with unknown lease":     {Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: k, Lease: 12345}}}}},
		"compare of empty key":       {Compare: []*pb.Compare{{}}},
		"compare without value":      {Compare: []*pb.Compare{{Key: k, Target: pb.Compare_VALUE}}},
		"compare of unlike target":   {Compare: []*pb.Compare{{Key: k, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_Version{Version: 1}}}},
		"compare with result 99":     {Compare: []*pb.Compare{{Key: k, Result: 99, TargetUnion: &pb.Compare_Version{Version: 1}}}},
		"compare with target 99":     {Compare: []*pb.Compare{{Key: k, Target: 99, TargetUnion: &pb.Compare_Version{Version: 1}}}},
		"compare of inverted range":  {Compare: []*pb.Compare{{Key: []byte("z"), RangeEnd: []byte("a"), TargetUnion: &pb.Compare_Version{Version: 1}}}},
		"nested 3 deep":              nested(3),
		"nested 50 deep":             nested(50),
		"129 puts in the nested txn": {Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: puts(129)}}}}},
	}, func(name string, r *pb.TxnRequest) {
		try("txn "+name, func(c context.Context) (any, error) { return kv.Txn(c, r) })
	})
	// A txn that fails half-way must leave nothing behind.
	got := "absent"
	if len(get("bad/torn").Kvs) > 0 {
		got = "present"
	}
	t.answer("api txn future range after put left its put", got)

	for i := 0; i < 5; i++ {
		try(fmt.Sprint("put ", i), func(c context.Context) (any, error) {
			return kv.Put(c, &pb.PutRequest{Key: []byte("bad/c"), Value: []byte{byte(i)}})
		})
	}
	if rev := get("bad/c").Header.Revision - 2; rev > 0 {
		try("compact", func(c context.Context) (any, error) {
			return kv.Compact(c, &pb.CompactionRequest{Revision: rev, Physical: true})
		})
		try("compact again", func(c context.Context) (any, error) { return kv.Compact(c, &pb.CompactionRequest{Revision: rev}) })
		try("range compacted", func(c context.Context) (any, error) { return kv.Range(c, &pb.RangeRequest{Key: k, Revision: rev - 1}) })
		try("hashkv compacted", func(c context.Context) (any, error) { return mt.HashKV(c, &pb.HashKVRequest{Revision: rev - 1}) })
	}

	// after a real compaction, so that "compacted" means the same every time
	sorted(map[string]int64{"future": math.MaxInt64, "zero": 0, "negative": -1}, func(name string, rev int64) {
		try("compact "+name, func(c context.Context) (any, error) { return kv.Compact(c, &pb.CompactionRequest{Revision: rev}) })
	})

	for _, x := range []struct {
		name    string
		ttl, id int64
	}{{"negative TTL", -5, 0}, {"zero TTL", 0, 0}, {"TTL 9e9", 9000000000, 0}, {"TTL 9e9+1", 9000000001, 0}, {"TTL max", math.MaxInt64, 0},
		{"id 77", 100, 77}, {"id 77 again", 100, 77}, {"negative id", 100, -77}, {"id max", 100, math.MaxInt64}} {
		try("lease grant "+x.name, func(c context.Context) (any, error) {
			return lease.LeaseGrant(c, &pb.LeaseGrantRequest{TTL: x.ttl, ID: x.id})
		})
	}
	for _, id := range []int64{0, 999, -1} {
		try(fmt.Sprintf("lease revoke %d", id), func(c context.Context) (any, error) { return lease.LeaseRevoke(c, &pb.LeaseRevokeRequest{ID: id}) })
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		ttl := int64(-99)
		r, err := lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
		if err == nil {
			ttl = r.TTL
		}
		t.answer(fmt.Sprintf("api lease timetolive %d", id), fmt.Sprintf("ttl=%d %s", ttl, grpcErr(err)))
		s, err := lease.LeaseKeepAlive(ctx)
		ttl = -99
		if err == nil {
			_ = s.Send(&pb.LeaseKeepAliveRequest{ID: id})
			var a *pb.LeaseKeepAliveResponse
			if a, err = s.Recv(); err == nil {
				ttl = a.TTL
			}
		}
		t.answer(fmt.Sprintf("api lease keepalive %d", id), fmt.Sprintf("ttl=%d %s", ttl, grpcErr(err)))
		cancel()
	}

	own := "http://" + t.m.Advertised
	for name, urls := range map[string][]string{"no url": nil, "bad url": {"::nonsense"}, "no scheme": {"127.0.0.1:1"}, "no port": {"http://127.0.0.1"},
		"own url": {own}, "path in url": {"http://127.0.0.1:1/x"}} {
		try("member add "+name, func(c context.Context) (any, error) { return cl.MemberAdd(c, &pb.MemberAddRequest{PeerURLs: urls}) })
		try("member update unknown, "+name, func(c context.Context) (any, error) {
			return cl.MemberUpdate(c, &pb.MemberUpdateRequest{ID: 5, PeerURLs: urls})
		})
	}
	try("member remove unknown", func(c context.Context) (any, error) { return cl.MemberRemove(c, &pb.MemberRemoveRequest{ID: 5}) })
	try("member promote unknown", func(c context.Context) (any, error) { return cl.MemberPromote(c, &pb.MemberPromoteRequest{ID: 5}) })
	try("member promote voter", func(c context.Context) (any, error) {
		return cl.MemberPromote(c, &pb.MemberPromoteRequest{ID: t.member})
	})

	try("auth enable without root", func(c context.Context) (any, error) { return auth.AuthEnable(c, &pb.AuthEnableRequest{}) })
	try("auth disable when off", func(c context.Context) (any, error) { return auth.AuthDisable(c, &pb.AuthDisableRequest{}) })
	try("authenticate when off", func(c context.Context) (any, error) {
		return auth.Authenticate(c, &pb.AuthenticateRequest{Name: "a", Password: "b"})
	})
	try("user add no name", func(c context.Context) (any, error) { return auth.UserAdd(c, &pb.AuthUserAddRequest{Password: "x"}) })
	try("user add no password", func(c context.Context) (any, error) { return auth.UserAdd(c, &pb.AuthUserAddRequest{Name: "nopw"}) })
	try("user add u", func(c context.Context) (any, error) {
		return auth.UserAdd(c, &pb.AuthUserAddRequest{Name: "u", Password: "x"})
	})
	try("user add u again", func(c context.Context) (any, error) {
		return auth.UserAdd(c, &pb.AuthUserAddRequest{Name: "u", Password: "x"})
	})
	try("user add password of 100 bytes", func(c context.Context) (any, error) {
		return auth.UserAdd(c, &pb.AuthUserAddRequest{Name: "long", Password: strings.Repeat("x", 100)})
	})
	try("user delete unknown", func(c context.Context) (any, error) {
		return auth.UserDelete(c, &pb.AuthUserDeleteRequest{Name: "none"})
	})
	try("user get unknown", func(c context.Context) (any, error) { return auth.UserGet(c, &pb.AuthUserGetRequest{Name: "none"}) })
	try("user password unknown", func(c context.Context) (any, error) {
		return auth.UserChangePassword(c, &pb.AuthUserChangePasswordRequest{Name: "none", Password: "x"})
	})
	try("user grant unknown role", func(c context.Context) (any, error) {
		return auth.UserGrantRole(c, &pb.AuthUserGrantRoleRequest{User: "u", Role: "none"})
	})
	try("user revoke role not held", func(c context.Context) (any, error) {
		return auth.UserRevokeRole(c, &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "none"})
	})
	try("role add no name", func(c context.Context) (any, error) { return auth.RoleAdd(c, &pb.AuthRoleAddRequest{}) })
	try("role add r", func(c context.Context) (any, error) { return auth.RoleAdd(c, &pb.AuthRoleAddRequest{Name: "r"}) })
	try("role add r again", func(c context.Context) (any, error) { return auth.RoleAdd(c, &pb.AuthRoleAddRequest{Name: "r"}) })
	try("role get unknown", func(c context.Context) (any, error) { return auth.RoleGet(c, &pb.AuthRoleGetRequest{Role: "none"}) })
	try("role delete unknown", func(c context.Context) (any, error) {
		return auth.RoleDelete(c, &pb.AuthRoleDeleteRequest{Role: "none"})
	})
	try("role grant nil permission", func(c context.Context) (any, error) {
		return auth.RoleGrantPermission(c, &pb.AuthRoleGrantPermissionRequest{Name: "r"})
	})
	try("role revoke permission not granted", func(c context.Context) (any, error) {
		return auth.RoleRevokePermission(c, &pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte("none")})
	})

	try("hashkv future", func(c context.Context) (any, error) { return mt.HashKV(c, &pb.HashKVRequest{Revision: math.MaxInt64}) })
	try("hashkv negative", func(c context.Context) (any, error) { return mt.HashKV(c, &pb.HashKVRequest{Revision: -1}) })
	try("move leader unknown", func(c context.Context) (any, error) { return mt.MoveLeader(c, &pb.MoveLeaderRequest{TargetID: 5}) })
	try("move leader 0", func(c context.Context) (any, error) { return mt.MoveLeader(c, &pb.MoveLeaderRequest{}) })
	try("alarm action 99", func(c context.Context) (any, error) { return mt.Alarm(c, &pb.AlarmRequest{Action: 99}) })
	try("downgrade bad version", func(c context.Context) (any, error) {
		return mt.Downgrade(c, &pb.DowngradeRequest{Version: "nonsense"})
	})
	try("downgrade action 99", func(c context.Context) (any, error) {
		return mt.Downgrade(c, &pb.DowngradeRequest{Action: 99, Version: "3.4.0"})
	})
	try("downgrade cancel without one", func(c context.Context) (any, error) {
		return mt.Downgrade(c, &pb.DowngradeRequest{Action: pb.DowngradeRequest_CANCEL})
	})
}

// watchErrors sends odd requests on a watch stream each, and notes the first answer (or silence).
func watchErrors(t *target) {
	w := pb.NewWatchClient(t.cli.ActiveConnection())
	create := func(r *pb.WatchCreateRequest) *pb.WatchRequest {
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
	}
	k := []byte("bad/w")
	cctx, ccancel := context.WithTimeout(context.Background(), 5*time.Second)
	if g, err := t.cli.Put(cctx, "bad/c", "w"); err == nil { // some revision must be compacted
		_, _ = t.cli.Compact(cctx, g.Header.Revision-1)
	}
	ccancel()
	progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	cases := map[string][]*pb.WatchRequest{
		"nothing":                {{}},
		"empty key":              {create(&pb.WatchCreateRequest{})},
		"revision 2^62":          {create(&pb.WatchCreateRequest{Key: k, StartRevision: 1 << 62})},
		"revision max":           {create(&pb.WatchCreateRequest{Key: k, StartRevision: math.MaxInt64})},
		"revision negative":      {create(&pb.WatchCreateRequest{Key: k, StartRevision: -7})},
		"revision min":           {create(&pb.WatchCreateRequest{Key: k, StartRevision: math.MinInt64})},
		"revision compacted":     {create(&pb.WatchCreateRequest{Key: k, StartRevision: 1})},
		"inverted range":         {create(&pb.WatchCreateRequest{Key: []byte("z"), RangeEnd: []byte("a")})},
		"empty range":            {create(&pb.WatchCreateRequest{Key: k, RangeEnd: k})},
		"everything":             {create(&pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}})},
		"key of 1 MiB":           {create(&pb.WatchCreateRequest{Key: make([]byte, 1<<20)})},
		"filter 99":              {create(&pb.WatchCreateRequest{Key: k, Filters: []pb.WatchCreateRequest_FilterType{99}})},
		"both filters":           {create(&pb.WatchCreateRequest{Key: k, Filters: []pb.WatchCreateRequest_FilterType{0, 1}})},
		"id -1":                  {create(&pb.WatchCreateRequest{Key: k, WatchId: -1})},
		"id max":                 {create(&pb.WatchCreateRequest{Key: k, WatchId: math.MaxInt64})},
		"id twice":               {create(&pb.WatchCreateRequest{Key: k, WatchId: 5}), create(&pb.WatchCreateRequest{Key: k, WatchId: 5})},
		"cancel unknown":         {{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 42}}}},
		"cancel twice":           {create(&pb.WatchCreateRequest{Key: k, WatchId: 6}), {RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 6}}}, {RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 6}}}},
		"progress without watch": {progress},
		"progress with watch":    {create(&pb.WatchCreateRequest{Key: k}), progress},
	}
	var wg sync.WaitGroup
	for name, reqs := range cases {
		wg.Add(1)
		go func() {
			defer wg.Done()
			ctx, cancel := context.WithTimeout(context.Background(), 1500*time.Millisecond)
			defer cancel()
			s, err := w.Watch(ctx)
			if err != nil {
				t.answer("watch "+name, grpcErr(err))
				return
			}
			for _, r := range reqs {
				_ = s.Send(r)
			}
			var told []string
			for len(told) < 5 {
				r, err := s.Recv()
				if err != nil {
					if ctx.Err() == nil {
						told = append(told, grpcErr(err))
					}
					break
				}
				told = append(told, fmt.Sprintf("created=%v canceled=%v id=%d compacted=%v reason=%q events=%d", r.Created, r.Canceled, r.WatchId, r.CompactRevision > 0, r.CancelReason, len(r.Events)))
			}
			t.answer("watch "+name, strings.ReplaceAll(strings.Join(told, " | "), ": ", ":")) // all of it is compared
		}()
	}
	wg.Wait()
	// Thousands of watchers on one stream, all far in the future, then gone.
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if s, err := w.Watch(ctx); err == nil {
		go func() {
			for {
				if _, err := s.Recv(); err != nil {
					return
				}
			}
		}()
		for i := 0; i < 3000; i++ {
			_ = s.Send(create(&pb.WatchCreateRequest{Key: k, StartRevision: 1<<40 + int64(i)}))
		}
		time.Sleep(300 * time.Millisecond)
		t.sent(3000)
	}
}
