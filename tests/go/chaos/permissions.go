package main

// Clients without the permission keep asking for a key that only root may read.

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const secretKey = "/secret"

func (c client) leaked(how string) {
	c.h.findings.add("permissions", "%s sent %s to a client without the permission (%s)", c.member.Name, secretKey, how)
}

func (c client) readSecret(ctx context.Context) {
	gateway := http.Client{Transport: &http.Transport{TLSClientConfig: c.login.tls(), DisableKeepAlives: true}}
	body := fmt.Sprintf(`{"key":%q}`, base64.StdEncoding.EncodeToString([]byte(secretKey)))
	for c.think(ctx, 1000) {
		for _, op := range []clientv3.Op{clientv3.OpGet(secretKey), clientv3.OpGet(secretKey, clientv3.WithSerializable())} {
			if r, err := c.do(ctx, op); err == nil && len(r.Get().Kvs) > 0 {
				c.leaked("range")
			}
		}
		request, err := http.NewRequestWithContext(ctx, "POST", c.member.URL+"/v3/kv/range", strings.NewReader(body))
		must(err)
		if r, err := gateway.Do(request); err == nil {
			if text, _ := io.ReadAll(r.Body); strings.Contains(string(text), `"kvs"`) {
				c.leaked("JSON gateway")
			}
			r.Body.Close()
		}
	}
}

func (c client) watchSecret(ctx context.Context) {
	for pause(ctx, 500*time.Millisecond) {
		c.watch(ctx, secretKey, nil, func(r clientv3.WatchResponse) bool {
			if len(r.Events) > 0 {
				c.leaked("watch")
			}
			return true
		})
	}
}
