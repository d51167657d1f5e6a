package main

import (
	"syscall"
	"time"
)

// sleepUntil asks the kernel, because Go's timers round up to a millisecond on Linux.
func sleepUntil(due time.Time) {
	for left := time.Until(due); left > 0; left = time.Until(due) {
		span := syscall.NsecToTimespec(left.Nanoseconds())
		syscall.Nanosleep(&span, nil)
	}
}
