package devstack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// ProgramsConfig says how to run programs that must know one another's ports before any
// of them starts.
type ProgramsConfig struct {
	Name string // part of the name of their common directory
	// Names holds the programs' names. Each is used in errors, and names the program's
	// subdirectory.
	Names []string
	Ports int // how many ports each program needs

	// Lines writes the programs' files to dir and returns each program's command line. dir starts
	// with one empty subdirectory per program. If another process has taken one of the ports, Lines
	// is called again with new ports.
	Lines func(dir string, ports [][]int) ([][]string, error)
	// Ready reports whether a program is ready. That may depend on the other programs.
	Ready func(ctx context.Context, ports []int) bool
}

// Programs is a group of child processes that listen on loopback ports. They and their temporary
// directory do not outlive the process that started them.
type Programs struct {
	All []*Program // in the order of their names

	cfg   ProgramsConfig
	dir   string
	guard *cleanupProcess // removes the directory after the last program has ended
}

// StartPrograms starts programs at the same time and returns once all are ready. ctx
// limits only the start; they then run until Close.
func StartPrograms(ctx context.Context, cfg ProgramsConfig) (*Programs, error) {
	root, err := newServerInstance(ctx, cfg.Name, "", "KILL")
	if err != nil {
		return nil, err
	}

	p := &Programs{cfg: cfg, dir: root.dir, guard: root.guard}
	for _, name := range cfg.Names {
		one, err := newProgram(name, filepath.Join(p.dir, name), cfg.Ready, p.guard)
		if err != nil {
			return nil, errors.Join(err, p.Close())
		}
		p.All = append(p.All, one)
	}

	err = startWithFreePorts(ctx, cfg.Ports*len(cfg.Names), func(ports []int) error { return p.start(ctx, ports) })
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// Dir returns the directory that the programs share.
func (p *Programs) Dir() string { return p.dir }

// Close kills all programs and removes the directory. A clean shutdown would be pointless, because
// the data is removed, and three nodes that shut down together wait for one another.
func (p *Programs) Close() error {
	return errors.Join(p.forEachInParallel(func(one *Program) error { return one.close(syscall.SIGKILL) }), p.guard.close())
}

// start starts the programs with these ports. If one fails, it kills all of them.
func (p *Programs) start(ctx context.Context, ports []int) error {
	if err := p.prepareStart(ports); err != nil {
		return fmt.Errorf("preparing %s: %w", p.cfg.Name, err)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	err := p.forEachInParallel(func(one *Program) error {
		err := one.Start(ctx)
		if err != nil {
			cancel(err) // the others may be waiting for this program
		}
		return err
	})

	if err == nil {
		return nil
	}
	return errors.Join(context.Cause(ctx), p.forEachInParallel((*Program).Kill))
}

// prepareStart removes the files of an earlier attempt, and creates those for the
// next one.
func (p *Programs) prepareStart(ports []int) error {
	left, err := os.ReadDir(p.dir)
	if err != nil {
		return err
	}
	for _, entry := range left {
		if err := os.RemoveAll(filepath.Join(p.dir, entry.Name())); err != nil {
			return err
		}
	}

	var each [][]int
	for _, one := range p.All {
		if err := os.Mkdir(one.dir, 0o755); err != nil {
			return err
		}
		one.ports = ports[:p.cfg.Ports]
		ports = ports[p.cfg.Ports:]
		each = append(each, one.ports)
	}

	lines, err := p.cfg.Lines(p.dir, each)
	if err != nil {
		return err
	}

	for i, one := range p.All {
		one.line = lines[i]
	}
	return nil
}

// forEachInParallel calls do with all programs at the same time.
func (p *Programs) forEachInParallel(do func(*Program) error) error {
	return errors.Join(slicesx.MapConcurrently(p.All, do)...)
}

// Program is a child process that StartPrograms started, such as a kafkasync node. It does not
// outlive the process that started it.
type Program struct {
	*serverInstance
	name  string
	ports []int
	line  []string
	ready func(ctx context.Context, ports []int) bool
}

// Start starts the program again after it has ended, with the same command line, and returns once
// it is ready.
func (p *Program) Start(ctx context.Context) error {
	proc, err := p.startProcess(command{line: p.line})
	if err != nil {
		return err
	}
	return proc.awaitReady(ctx, func(ctx context.Context) bool { return p.ready(ctx, p.ports) })
}

// Name returns the program's name from ProgramsConfig.Names.
func (p *Program) Name() string { return p.name }

// Addr returns the address of its first port, 127.0.0.1:port; it stays the same after a restart.
func (p *Program) Addr() string { return loopbackHostPort(p.ports[0]) }

// Ended returns a channel that is closed when the program's current process exits. After Kill, it
// returns nil.
func (p *Program) Ended() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.proc == nil {
		return nil
	}
	return p.proc.done
}

// Kill ends the program with SIGKILL and waits for its end.
func (p *Program) Kill() error { return p.stopProcess(syscall.SIGKILL) }

// newProgram returns a Program that is not started yet. dirGuard is the cleanup process that
// removes the directory shared by all Programs. The removal will wait until the new Program has
// exited.
func newProgram(name, dir string, ready func(context.Context, []int) bool, dirGuard *cleanupProcess) (*Program, error) {
	// If the current process dies, stop the Program with SIGKILL. A graceful shutdown may depend on
	// other test servers, and those are being stopped at the same time.
	g, err := startCleanupProcess("KILL", "", dirGuard.pipe)
	if err != nil {
		return nil, fmt.Errorf("preparing %s: %w", name, err)
	}

	return &Program{serverInstance: &serverInstance{name: name, dir: dir, guard: g}, name: name, ready: ready}, nil
}
