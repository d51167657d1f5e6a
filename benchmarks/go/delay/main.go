// Command delay relays TCP connections, and holds all bytes back for a fixed time in each direction.
//
//	delay 500us 127.0.0.1:2380=127.0.0.1:12380 ...
package main

import (
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"
)

const chunksMax = 1024

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	delay := must(time.ParseDuration(os.Args[1]))
	for _, route := range os.Args[2:] {
		address, target, _ := strings.Cut(route, "=")
		listener := must(net.Listen("tcp", address))
		go func() {
			for {
				go relay(must(listener.Accept()), target, delay)
			}
		}()
	}
	fmt.Println("listening")
	select {}
}

func relay(caller net.Conn, target string, delay time.Duration) {
	callee, err := net.Dial("tcp", target)
	if err != nil {
		caller.Close()
		return
	}
	go forward(caller, callee, delay)
	forward(callee, caller, delay)
}

func forward(from, to net.Conn, delay time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, chunksMax)
	go func() {
		defer close(chunks)
		buffer := make([]byte, 64<<10)
		for {
			size, err := from.Read(buffer)
			if err != nil {
				return
			}
			chunks <- chunk{append([]byte(nil), buffer[:size]...), time.Now().Add(delay)}
		}
	}()
	for c := range chunks {
		sleepUntil(c.due)
		to.Write(c.data)
	}
	to.Close()
}
