package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// storesSupervisor runs the 'kafkasync stores' child process in a single-node setup. The stores get
// their own process, so that the node survives if a document causes a crash or exhausts memory.
type storesSupervisor struct {
	args    []string
	stderr  io.Writer
	log     *slog.Logger
	reloads chan struct{} // capacity 1
	// drains is set if the child process must keep running during shutdown, until the node's
	// pipelines have stopped: see newContextForChildProcess.
	drains bool
}

// reload asks the supervisor to send SIGHUP to the 'kafkasync stores' child process. If the child
// is not running because the config had no stores, the supervisor starts it instead.
func (s *storesSupervisor) reload() {
	wait.Notify(s.reloads)
}

// run restarts the 'kafkasync stores' process whenever it exits, until ctx ends. If no stores are
// configured, it first waits for a config reload.
func (s *storesSupervisor) run(ctx context.Context, hasStores bool) {
	if !hasStores {
		select {
		case <-s.reloads:
		case <-ctx.Done():
		}
	}

	program, err := os.Executable()
	if err != nil {
		s.log.ErrorContext(ctx, "the store process cannot be started, because the kafkasync executable was not found", "err", err)
		return
	}

	attempts := wait.Attempts{}
	for ctx.Err() == nil {
		began := time.Now()
		err := s.runChildRetryingOnSIGHUP(ctx, program)
		if ctx.Err() == nil {
			s.log.ErrorContext(ctx, "the store process exited; restarting it", "err", err)
		}
		pause, _ := attempts.RecordFailure(err, began)
		wait.For(ctx, pause)
	}
}

// runChildRetryingOnSIGHUP runs the child process 'kafkasync stores' and returns its exit error. If
// SIGHUP killed the child, it starts a new one instead. That happens when a config reload arrives
// before the child has installed its signal handler. The new child reads the new config file.
func (s *storesSupervisor) runChildRetryingOnSIGHUP(ctx context.Context, program string) error {
	for {
		err := s.runChildForwardingReloads(ctx, program)
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGHUP {
			return err
		}
	}
}

// runChildForwardingReloads starts the child process 'kafkasync stores' and waits for it to exit.
// Meanwhile it sends the child a SIGHUP for each config reload.
func (s *storesSupervisor) runChildForwardingReloads(ctx context.Context, program string) error {
	cmd := exec.CommandContext(ctx, program, append([]string{"stores", "--supervised"}, s.args...)...)
	cmd.Stdout, cmd.Stderr = s.stderr, s.stderr
	release, err := attachParentPipe(cmd)
	if err != nil {
		return err
	}
	defer release()

	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if s.drains {
		stdin, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		cmd.Cancel = stdin.Close
	}
	cmd.WaitDelay = 30 * time.Second

	if err := cmd.Start(); err != nil {
		return err
	}

	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			return err
		case <-s.reloads:
			// if the child has exited, its replacement will read the new config file
			_ = cmd.Process.Signal(syscall.SIGHUP)
		}
	}
}

// shutdownTimeout is how long the child process waits for its parent to close the child's stdin.
// The timeout exceeds the time that a node needs to stop its pipelines and drain its stores.
const shutdownTimeout = 15 * time.Second

// newContextForChildProcess returns the context for 'kafkasync stores' when it runs as the child
// process of a node. Normally the context ends with the shutdown signal.
//
// Ctrl-C and systemd signal the parent and the child at once. But a parent with the embedded broker
// needs the child to consume the remaining messages first. That parent passes a pipe as stdin. The
// context then ends when the pipe is closed, or shutdownTimeout after the signal.
func newContextForChildProcess(signaled context.Context, stdin *os.File) (context.Context, context.CancelFunc) {
	if info, err := stdin.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return context.WithCancel(signaled)
	}
	ctx, stop := wait.WithGracePeriod(signaled, shutdownTimeout)
	go func() {
		_, _ = io.Copy(io.Discard, stdin) // an error also means that the node is gone
		stop()
	}()
	return ctx, stop
}
