package e2e_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// process is a program that a test has started.
type process struct{ *devstack.Process }

// inOwnSession makes a command run in a session of its own, and end with this process. With
// autogroups (see sched(7)), Linux divides CPU time among sessions. In the session of the test, all
// nodes together would get the time of one Postgres backend, and miss their election timeout.
func inOwnSession(cmd *exec.Cmd) *exec.Cmd {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// launch starts a program, which ends with the test. If the test fails, its log is shown.
func launch(t testing.TB, name string, cmd *exec.Cmd) process {
	t.Helper()
	started, err := devstack.StartProcess(name, inOwnSession(cmd), filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}

	p := process{started}

	t.Cleanup(func() {
		p.kill(t)
		if t.Failed() {
			t.Logf("%s, process %d, exit status %d, logged:\n%s", name, p.PID(), p.ExitCode(), p.Tail(40))
		}

		// These must never appear in a log, even if the test passes.
		for _, bad := range []string{"DATA RACE", "panic:", "goroutine 1 ["} {
			if strings.Contains(p.Log(), bad) {
				t.Errorf("%s, process %d: its log has %q:\n%s", name, p.PID(), bad, p.Tail(200))
			}
		}
	})
	return p
}

func (p process) alive() bool {
	select {
	case <-p.Ended():
		return false
	default:
		return true
	}
}

func (p process) signal(t testing.TB, sig syscall.Signal) {
	t.Helper()
	if err := p.Signal(sig); err != nil {
		t.Fatal(err)
	}
}

// kill ends the process with SIGKILL, if it still runs, and waits.
func (p process) kill(t testing.TB) {
	t.Helper()
	if err := p.SignalAndWait(syscall.SIGKILL); err != nil {
		t.Error(err)
	}
}

// exit waits until the process has ended by itself.
func (p process) exit(t testing.TB) int {
	t.Helper()
	select {
	case <-p.Ended():
	case <-time.After(time.Minute):
		t.Fatalf("process %d does not end; it was at:\n%s", p.PID(), p.stacks(t))
	}
	return p.ExitCode()
}

// stacks sends SIGQUIT to a hung process and returns its goroutine dump.
func (p process) stacks(t testing.TB) string {
	t.Helper()
	if err := p.SignalAndWait(syscall.SIGQUIT); err != nil {
		t.Log(err)
	}
	return p.Tail(1000)
}
