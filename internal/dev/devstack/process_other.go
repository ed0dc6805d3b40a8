//go:build !linux

package devstack

import "syscall"

// killedWithParent has no effect outside Linux. Servers do not need it: see cleanupProcess.
func killedWithParent() *syscall.SysProcAttr { return nil }
