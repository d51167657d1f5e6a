// Command autosync is a client that follows the member list, and logs in as ETCDCTL_* says.
//
//	autosync ENDPOINT
//
// It puts each line of its input as a key, and answers with its endpoints or with the error.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	login := transport.TLSInfo{
		TrustedCAFile: os.Getenv("ETCDCTL_CACERT"), CertFile: os.Getenv("ETCDCTL_CERT"), KeyFile: os.Getenv("ETCDCTL_KEY"),
	}
	client := must(clientv3.New(clientv3.Config{
		Endpoints: os.Args[1:], TLS: must(login.ClientConfig()), AutoSyncInterval: 200 * time.Millisecond,
	}))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		if _, err := client.Put(ctx, lines.Text(), ""); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println(strings.Join(slices.Sorted(slices.Values(client.Endpoints())), ","))
		}
		cancel()
	}
}
