package devstack

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/proctree"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// startTimeout is how long a server may take to respond. A start takes seconds on an idle machine,
// and much longer during a build.
const startTimeout = 2 * time.Minute

// Process is a child process: one run of a server, or of another program.
type Process struct {
	name string // in errors
	log  string // the file with its output
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has ended
	err  error         // the result of Wait; to be read only after done is closed
}

// StartProcess starts a command, with its output in the file log. Unless cmd.SysProcAttr is set,
// Linux kills the child when the current process dies, even by SIGKILL.
func StartProcess(name string, cmd *exec.Cmd, log string) (*Process, error) {
	file, err := os.Create(log)
	if err != nil {
		return nil, fmt.Errorf("creating the log of %s: %w", name, err)
	}

	cmd.Stdout, cmd.Stderr = file, file
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = killedWithParent()
	}

	err = cmd.Start()
	if closed := file.Close(); err == nil {
		err = closed
	}
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}

	p := &Process{name: name, log: log, cmd: cmd, done: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.done)
	}()
	return p, nil
}

// command says how to start a server.
type command struct {
	name string // in errors
	dir  string
	log  string
	line []string
	user *syscall.Credential // nil: the user of this process
}

// launchServer starts a server, and registers it with the cleanup process g, which stops the server
// if this process dies.
func launchServer(g *cleanupProcess, c command) (*Process, error) {
	//nolint:noctx // the server must outlive the context of its start
	cmd := exec.Command("/bin/sh", append([]string{"-c", wrapScript, "sh"}, c.line...)...)
	cmd.Dir = c.dir
	cmd.Env = serverEnv()
	cmd.ExtraFiles = []*os.File{g.pipe}

	// Run the server in a session of its own, so that Ctrl-C reaches only this process, which then
	// stops the server cleanly.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: c.user}
	return StartProcess(c.name, cmd, c.log)
}

// serverEnv returns the environment of this process without the variables that would change a
// server's settings.
func serverEnv() []string {
	foreign := []string{"PG", "MYSQL", "MARIADB", "LC_", "LANG"}
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return slices.ContainsFunc(foreign, func(prefix string) bool { return strings.HasPrefix(v, prefix) })
	})
	return append(env, "LC_ALL=C")
}

// awaitReady calls ask until it returns true. If the server exits first, or takes too long, the
// error includes the end of the server's log.
func (p *Process) awaitReady(ctx context.Context, ask func(context.Context) bool) error {
	return p.awaitReadyWithin(ctx, startTimeout, ask)
}

// awaitReadyWithin is like awaitReady, for a server that needs longer.
func (p *Process) awaitReadyWithin(ctx context.Context, limit time.Duration, ask func(context.Context) bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("no answer for %s", limit))
	defer cancel()

	for !ask(ctx) {
		select {
		case <-p.done:
			//nolint:errorlint // nil if it exited with 0
			return fmt.Errorf("starting %s: it ended (%v); the end of its log:\n%s", p.name, p.err, p.Tail(30))
		default:
		}
		if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("starting %s: %w; the end of its log:\n%s", p.name, err, p.Tail(30))
		}
	}
	return nil
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended returns a channel that is closed when the process has ended.
func (p *Process) Ended() <-chan struct{} { return p.done }

// ExitCode returns the exit status of a process that has ended; -1 after a signal.
func (p *Process) ExitCode() int { return p.cmd.ProcessState.ExitCode() }

// Log returns all that the process has written.
func (p *Process) Log() string {
	text, err := os.ReadFile(p.log)
	if err != nil {
		return "(unreadable: " + err.Error() + ")"
	}
	return string(text)
}

// Tail returns the last lines that the process has written.
func (p *Process) Tail(lines int) string { return lastLines(p.Log(), lines) }

// stopGrace is how long a process may take to stop before it is killed.
const stopGrace = time.Minute

// Signal sends a signal, unless the process has ended.
func (p *Process) Signal(sig syscall.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("sending %s to %s: %w", sig, p.name, err)
	}
	return nil
}

// SignalAndWait sends a signal and waits until the process has ended. After a minute it kills the
// process and returns an error.
func (p *Process) SignalAndWait(sig syscall.Signal) error {
	if err := p.Signal(sig); err != nil {
		return err
	}

	timer := time.NewTimer(stopGrace)
	defer timer.Stop()
	select {
	case <-p.done:
		return nil
	case <-timer.C:
	}

	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("killing %s: %w", p.name, err)
	}
	<-p.done
	return fmt.Errorf("stopping %s: still there %s after %s, so it was killed; the end of its log:\n%s", p.name, stopGrace, sig, p.Tail(30))
}

// childrenOf lists the children of a process from /proc. On systems without /proc the list is
// empty, and the children exit by themselves once they notice that the parent is gone.
func childrenOf(parent int) (children []int) {
	for _, p := range proctree.Read(parent) {
		if p.PPID == parent && p.State != "Z" {
			children = append(children, p.PID)
		}
	}
	return children
}

// killAll kills processes and waits until they have exited. It polls, because they are not children
// of this process. Postgres does not start while a child of the previous postmaster runs.
func killAll(pids []int) error {
	for _, pid := range pids {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("killing process %d: %w", pid, err)
		}
	}

	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(stopGrace); slices.ContainsFunc(pids, isProcessAlive); {
		if now := <-tick.C; now.After(deadline) {
			return fmt.Errorf("killing processes %v: still there after %s", pids, stopGrace)
		}
	}
	return nil
}

func isProcessAlive(pid int) bool {
	p, err := proctree.Stat(pid)
	return err == nil && p.State != "Z"
}

// answersOK reports whether a GET request gets the status 200.
func answersOK(ctx context.Context, client *http.Client, url string) bool {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}

	response, err := client.Do(request)
	if err != nil {
		return false
	}
	return response.Body.Close() == nil && response.StatusCode == http.StatusOK
}
