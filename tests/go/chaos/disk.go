package main

// A seccomp filter hands a member's fsync and fdatasync calls to a child process, which answers
// them after a delay. LD_PRELOAD would miss both Go and Rust's rustix, which bypass libc, and
// strace slows down every system call.
//
// The sync itself is skipped. A killed process loses nothing from the page cache, so a real sync
// would only make the run depend on the speed of the host's disk.

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

func execOnDisk(delayFile string, argv []string) {
	runtime.LockOSThread() // the filter and the parent-death signal belong to one thread
	const ifEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the system call's number
		{Code: ifEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: ifEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	must(unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0))
	must(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV,
		uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		log.Fatalf("disk faults need seccomp notifications (Linux 5.19 or newer): %v", errno)
	}
	server := exec.Command("/proc/self/exe", "serve-disk", delayFile)
	server.ExtraFiles = []*os.File{os.NewFile(listener, "seccomp")}
	server.Stderr = os.Stderr
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
	must(server.Start())
	must(unix.Exec(argv[0], argv, os.Environ()))
}

func serveDisk(delayFile string) {
	const listener = 3
	// The file holds a duration, and may add how the names of the delayed files start.
	delay := func(call [10]uint64) time.Duration {
		text, _ := os.ReadFile(delayFile)
		duration, prefix, _ := strings.Cut(string(text), " ")
		if prefix != "" {
			path, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", uint32(call[1]), call[4])) // pid, first argument
			if !strings.HasPrefix(filepath.Base(path), prefix) {
				return 0
			}
		}
		d, _ := time.ParseDuration(duration)
		return d
	}
	succeed := func(id uint64) {
		response := [3]uint64{id} // struct seccomp_notif_resp
		unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
	}
	for {
		var call [10]uint64 // struct seccomp_notif, which starts with the id
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
		switch {
		case errno == unix.EINTR || errno == unix.ENOENT:
		case errno != 0:
			log.Fatal(errno)
		case delay(call) == 0:
			succeed(call[0])
		default:
			go func() {
				for begin := now(); now()-begin < delay(call); {
					time.Sleep(15 * time.Millisecond)
				}
				succeed(call[0])
			}()
		}
	}
}
