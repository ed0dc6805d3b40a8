package machine

import (
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
)

func TestThreadCPUTime_HandlesParenthesesInName(t *testing.T) {
	// The thread stays locked, so it ends with the test, and no other test gets its name.
	runtime.LockOSThread()
	if err := os.WriteFile("/proc/thread-self/comm", []byte("post) gres: x"), 0); err != nil {
		t.Fatal(err)
	}

	for deadline := time.Now().Add(time.Minute); ThreadCPUTime(syscall.Gettid()) == 0; {
		if time.Now().After(deadline) {
			t.Fatal("got no CPU time after a minute of work, want some")
		}
	}
}

func TestBusyTime_ExcludesIdleTime(t *testing.T) {
	got := busyTime(procfs.CPUStat{User: 100, Nice: 10, System: 30, Idle: 9000, Iowait: 500, IRQ: 5, SoftIRQ: 5, Steal: 7})

	if want := 150 * time.Second; got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestCPUTime_GrowsWithWork(t *testing.T) {
	before, err := CPUTime(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}

	for deadline := time.Now().Add(time.Minute); ; {
		now, err := CPUTime(os.Getpid())
		if err != nil {
			t.Fatal(err)
		}
		if now > before {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %v after a minute of work, want more than %v", now, before)
		}
	}
}
