// Package program configures, starts, watches and stops the programs that are measured. Each has a
// folder of its own, with its config files, its data and the logs of its processes.
package program

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Program is an executable with its folder, and the processes that run in that folder. Only one
// goroutine may start and end processes, and no other may use the Program meanwhile.
type Program struct {
	Path string
	Args []string // precede the arguments of each command
	Env  []string // nil inherits the environment

	Processes []*devstack.Process // that have been started and not ended, oldest first
	Began     time.Time           // when a process was last started while there was no other

	dir    string
	starts int
}

// New creates a folder below parent, with the given files.
func New(path, parent string, files map[string]string) (*Program, error) {
	dir, err := os.MkdirTemp(parent, filepath.Base(path)+"-")
	if err != nil {
		return nil, fmt.Errorf("creating a folder for %s: %w", path, err)
	}

	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return nil, fmt.Errorf("configuring %s: %w", path, err)
		}
	}
	return &Program{Path: path, dir: dir}, nil
}

// Run runs a command to its end.
func (p *Program) Run(ctx context.Context, args ...string) error {
	if out, err := p.command(ctx, args).CombinedOutput(); err != nil {
		return fmt.Errorf("running %s %v: %w\n%s", p.Path, args, err, out)
	}
	return nil
}

// Start starts a process, which is killed when ctx ends.
func (p *Program) Start(ctx context.Context, args ...string) error {
	if len(p.Processes) == 0 {
		p.Began = time.Now()
	}

	p.starts++
	log := filepath.Join(p.dir, fmt.Sprint(p.starts, ".log"))
	process, err := devstack.StartProcess(p.Path, p.command(ctx, args), log)
	if err != nil {
		return err
	}

	p.Processes = append(p.Processes, process)
	return nil
}

func (p *Program) command(ctx context.Context, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.Path, slices.Concat(p.Args, args)...)
	cmd.Dir = p.dir
	cmd.Env = p.Env
	return cmd
}

// Newest returns the process that was started last.
func (p *Program) Newest() *devstack.Process { return p.Processes[len(p.Processes)-1] }

// PID returns the ID of the process that was started last.
func (p *Program) PID() int { return p.Newest().PID() }

// Alive returns an error if a process has ended by itself.
func (p *Program) Alive() error {
	for _, process := range p.Processes {
		select {
		case <-process.Ended():
			return fmt.Errorf("process %d has ended by itself:\n%s", process.PID(), process.Tail(30))
		default:
		}
	}
	return nil
}

// Await is like poll.Every, but fails once a process has ended by itself. Its errors quote the
// logs.
func (p *Program) Await(ctx context.Context, interval time.Duration, check func() (bool, error)) error {
	err := poll.Every(ctx, interval, func() (bool, error) {
		if err := p.Alive(); err != nil {
			return false, err
		}
		return check()
	})

	if err != nil && p.Alive() == nil {
		for _, process := range p.Processes {
			err = fmt.Errorf("%w\nthe log of process %d ends with:\n%s", err, process.PID(), process.Tail(30))
		}
	}
	return err
}

// Signal sends a signal to all processes.
func (p *Program) Signal(sig syscall.Signal) (err error) {
	for _, process := range p.Processes {
		err = errors.Join(err, process.Signal(sig))
	}
	return err
}

// End sends a signal to one process, and waits until the process has exited.
func (p *Program) End(process *devstack.Process, sig syscall.Signal) error {
	p.Processes = slicesx.Without(p.Processes, process)
	return process.SignalAndWait(sig)
}

// Kill kills all processes, the newest first.
func (p *Program) Kill() (err error) {
	for len(p.Processes) > 0 {
		err = errors.Join(err, p.End(p.Newest(), syscall.SIGKILL))
	}
	return err
}

// Stop shuts the newest process down, and fails unless it exits cleanly.
func (p *Program) Stop() error {
	process := p.Newest()
	if err := p.End(process, syscall.SIGTERM); err != nil {
		return err
	}

	if code := process.ExitCode(); code != 0 {
		return fmt.Errorf("stopping %s: exit status %d:\n%s", p.Path, code, process.Tail(30))
	}
	return nil
}
