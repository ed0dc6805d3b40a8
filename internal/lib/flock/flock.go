// Package flock tells whether another process holds a file's lock.
package flock

import (
	"errors"
	"os"
	"syscall"
)

// IsHeld reports whether the file is locked exclusively. It holds a shared lock for a moment. A
// file that cannot be opened counts as not locked.
func IsHeld(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // releases the shared lock

	return errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}
