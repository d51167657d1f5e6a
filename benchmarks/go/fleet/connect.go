package main

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

// connectionStorm has n machines connect to the leader at once, as after a network outage.
func connectionStorm(n int) {
	info := transport.TLSInfo{TrustedCAFile: *certs + "/ca.pem", CertFile: *certs + "/cert.pem", KeyFile: *certs + "/key.pem"}
	secured := grpc.WithTransportCredentials(credentials.NewTLS(must(info.ClientConfig())))
	address := endpoints[leader][len("https://"):]
	phase("storm", func() figures {
		var attempts atomic.Int64
		each(n, n, func(int) {
			kv := pb.NewKVClient(must(grpc.NewClient("passthrough:///"+address, secured)))
			insist(func(ctx context.Context) (*pb.RangeResponse, error) {
				attempts.Add(1)
				return kv.Range(ctx, &pb.RangeRequest{Key: []byte("hello"), Serializable: true}, grpc.WaitForReady(true))
			})
		})
		return figures{"ops": n, "repeated": attempts.Load() - int64(n)}
	})
}
