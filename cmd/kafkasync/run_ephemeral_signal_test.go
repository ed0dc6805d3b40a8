package main

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

// After the first signal, main no longer catches any. The test runs again in a child process,
// which is in the same state, and which the signal may kill.
func TestRunEphemeral_CleansUpDespiteSIGTERMDuringShutdown(t *testing.T) {
	const inChild = "TEST_EPHEMERAL_CHILD"
	if os.Getenv(inChild) != "" {
		p := &nodeProcess{cfg: &config.Config{Embedded: true}}
		if err := withTempDataDir(t.Context(), p, sendSIGTERMToSelf); err != nil {
			t.Fatal(err)
		}
		return
	}

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	tmp := t.TempDir()
	child := exec.CommandContext(t.Context(), self, "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), inChild+"=1", "TMPDIR="+tmp)
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("got %v, want a clean exit\n%s", err, out)
	}

	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("got the data dirs %v and the error %v, want neither", left, err)
	}
}

// sendSIGTERMToSelf signals its own thread, so that the signal has arrived when it returns.
func sendSIGTERMToSelf(context.Context) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	return syscall.Tgkill(os.Getpid(), syscall.Gettid(), syscall.SIGTERM)
}
