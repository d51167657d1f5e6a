package main

// Each member advertises a relay as its peer URL. A cut link is silent, like a dead cable: data
// and hang-ups wait until it heals.

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const chunksInFlightMax = 128

// A link is a fault of the connections that one process has dialed to one member.
type link struct {
	Pid       int
	Member    string
	Outbound  bool // the direction from the process to the member, or else the opposite one
	Cut       bool
	Reset     bool
	DelayMs   int // each connection draws its own delay up to this, so connections overtake each other
	BytesPerS int // of each connection; 0 for no limit
}

type network struct{ links atomic.Pointer[[]link] }

func (n *network) relay(member, listen, target string) {
	listener, err := net.Listen("tcp4", listen)
	must(err)
	go func() {
		for {
			caller, err := listener.Accept()
			must(err)
			go n.connect(caller, member, target)
		}
	}()
}

func (n *network) connect(caller net.Conn, member, target string) {
	callee, err := net.Dial("tcp4", target)
	if err != nil {
		caller.Close()
		return
	}
	socket := remoteSocket(caller)
	var owners sync.Map
	fault := func(outbound bool) link {
		if links := n.links.Load(); links != nil {
			for _, l := range *links {
				if l.Member != member || l.Outbound != outbound {
					continue
				}
				owns, known := owners.Load(l.Pid)
				if !known {
					owns = hasOpen(l.Pid, socket)
					owners.Store(l.Pid, owns)
				}
				if owns.(bool) {
					return l
				}
			}
		}
		return link{}
	}
	go forward(caller, callee, func() link { return fault(true) })
	forward(callee, caller, func() link { return fault(false) })
}

func forward(from, to net.Conn, fault func() link) {
	type chunk struct {
		data []byte // empty at the end of the stream
		at   time.Duration
	}
	chunks := make(chan chunk, chunksInFlightMax)
	go func() {
		defer close(chunks)
		buffer := make([]byte, 32<<10)
		for size := 1; size > 0; {
			size, _ = from.Read(buffer)
			chunks <- chunk{append([]byte(nil), buffer[:size]...), now()}
		}
	}()
	share := rand.N(time.Millisecond)
	for c := range chunks {
		l := fault()
		for ; l.Cut; l = fault() {
			time.Sleep(50 * time.Millisecond)
		}
		time.Sleep(c.at + share*time.Duration(l.DelayMs) - now())
		if l.BytesPerS > 0 {
			time.Sleep(time.Duration(len(c.data)) * time.Second / time.Duration(l.BytesPerS))
		}
		if l.Reset || len(c.data) == 0 {
			to.Close() // the opposite direction notices, and closes `from`
		} else {
			to.Write(c.data)
		}
	}
}

// remoteSocket returns the other end of a loopback connection as /proc names it (sock_diag(7)).
func remoteSocket(c net.Conn) string {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM, unix.NETLINK_SOCK_DIAG)
	must(err)
	defer unix.Close(fd)
	far, near := c.RemoteAddr().(*net.TCPAddr), c.LocalAddr().(*net.TCPAddr)
	request, native := make([]byte, 72), binary.NativeEndian // nlmsghdr, inet_diag_req_v2
	native.PutUint32(request, uint32(len(request)))
	native.PutUint16(request[4:], unix.SOCK_DIAG_BY_FAMILY)
	native.PutUint16(request[6:], unix.NLM_F_REQUEST)
	request[16], request[17] = unix.AF_INET, unix.IPPROTO_TCP
	binary.BigEndian.PutUint16(request[24:], uint16(far.Port))
	binary.BigEndian.PutUint16(request[26:], uint16(near.Port))
	copy(request[28:], far.IP.To4())
	copy(request[44:], near.IP.To4())
	native.PutUint64(request[64:], ^uint64(0)) // any cookie
	_, err = unix.Write(fd, request)
	must(err)
	response := make([]byte, 1024) // nlmsghdr, inet_diag_msg
	_, err = unix.Read(fd, response)
	must(err)
	if native.Uint16(response[4:]) != unix.SOCK_DIAG_BY_FAMILY {
		return "closed"
	}
	return fmt.Sprintf("socket:[%d]", native.Uint32(response[84:]))
}

func hasOpen(pid int, file string) bool {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, path := range descriptors {
		if target, _ := os.Readlink(path); target == file {
			return true
		}
	}
	return false
}
