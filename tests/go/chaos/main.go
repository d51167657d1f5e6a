// Command chaos is the Go half of `make chaos` (tests/README.md). It runs on Linux only.
//
//	chaos judge                  clients, checks and peer links; driven by tests/chaos
//	chaos disk FILE COMMAND...   become COMMAND, with each sync delayed as FILE says
//
// The judge reads one JSON command per line and answers each with one line.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"time"
)

type command struct {
	Do string

	Listen, Target string // relay
	Links          []link // links

	Member // attach, detach

	Names []string // outage
	Since float64

	Report string // verdict
}

type reply struct {
	Now      float64        `json:"now"`
	Findings []string       `json:"findings,omitempty"`
	Longest  float64        `json:"longest"`
	Current  float64        `json:"current"`
	Watched  int64          `json:"watched"`
	Counts   map[string]int `json:"counts,omitempty"`
}

var started = time.Now()

func now() time.Duration { return time.Since(started) }

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	switch args := os.Args[1:]; {
	case len(args) == 1 && args[0] == "judge":
		judge()
	case len(args) > 2 && args[0] == "disk":
		execOnDisk(args[1], args[2:])
	case len(args) == 2 && args[0] == "serve-disk":
		serveDisk(args[1])
	default:
		log.Fatal("usage: chaos judge | chaos disk FILE COMMAND...")
	}
}

func judge() {
	h, peers := newHistory(), &network{}
	detach := map[string]func(){}
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var c command
		var r reply
		if in.Decode(&c) != nil {
			return
		}
		switch c.Do {
		case "poll":
		case "relay":
			peers.relay(c.Name, c.Listen, c.Target)
		case "links":
			peers.links.Store(&c.Links)
		case "attach":
			detach[c.Name] = attach(h, c.Member)
		case "detach":
			detach[c.Name]()
		case "outage":
			r.Longest, r.Current = h.outage(c.Names, c.Since)
		case "watched":
			r.Watched = h.watchedByAll(c.Names)
		case "verdict":
			for _, stop := range detach {
				stop()
			}
			r.Counts = h.verdict(c.Report)
		default:
			log.Fatalf("unknown command %q", c.Do)
		}
		r.Now, r.Findings = now().Seconds(), h.findings.list()
		must(out.Encode(r))
	}
}

// pause waits for d and reports whether ctx is still active.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
