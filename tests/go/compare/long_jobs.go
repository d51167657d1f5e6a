package main

// Shapes in which one job reads much of the store.

import (
	"context"
	"io"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// busySnapshot saves a snapshot of a member whose clients keep searching a large range.
func busySnapshot(r *run) {
	r.fill("small/", r.between(30_000, 35_000), 8)
	r.fill("large/", 500, 100_000)
	c := r.at(r.follower())
	saving, saved := context.WithCancel(r.ctx)
	defer saved()
	for range 3 {
		r.background.Go(func() {
			for saving.Err() == nil {
				c.do("search", setUpTimeout, clientv3.OpGet("small/", clientv3.WithLastRev()...))
			}
		})
	}
	time.Sleep(time.Second)
	r.call("snapshot", setUpTimeout, func(ctx context.Context) error {
		defer func(begin time.Time) { r.took("snapshot", time.Since(begin)) }(time.Now())
		snapshot, err := c.Snapshot(ctx)
		if err == nil {
			_, err = io.Copy(io.Discard, snapshot)
		}
		return err
	})
}

// slowStreams has clients on slow links stream a large range from one member.
func slowStreams(r *run) {
	r.fill("files/", r.between(550, 650), 100_000)
	ctx, cancel := context.WithTimeout(r.ctx, 12*time.Second)
	defer cancel()
	together(10, 10, func(int) {
		c := r.mustConnect(options{bytesPerS: 300_000, endpoints: r.Endpoints[:1]})
		request := &pb.RangeRequest{Key: []byte("files/"), RangeEnd: []byte("files0")}
		stream, err := pb.NewKVClient(c.ActiveConnection()).RangeStream(ctx, request, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		for err == nil {
			_, err = stream.Recv()
		}
		if ctx.Err() == nil && err != io.EOF {
			r.lose("failed streams: "+kind(err), 1)
		}
	})
}
