package devstack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
)

// serverInstance is the state of a test server across restarts: its directory, its current process,
// and the helper process that cleans up after it.
type serverInstance struct {
	name  string
	dir   string
	guard *cleanupProcess

	mu   sync.Mutex // because a test may kill a server while other code uses it
	proc *Process   // nil before Start and after a stop
}

// newServerInstance prepares the directory of a server. If dir is "", it creates a temporary
// one, which is removed when the instance is closed or this process ends.
func newServerInstance(ctx context.Context, name, dir, signal string) (*serverInstance, error) {
	if err := checkPermit(ctx, name); err != nil {
		return nil, err
	}

	temporary := ""
	if dir == "" {
		var err error
		if dir, err = os.MkdirTemp("", "kafkasync-"+strings.ToLower(name)+"-"); err != nil {
			return nil, fmt.Errorf("creating a folder for %s: %w", name, err)
		}
		temporary = dir
	} else if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("creating a folder for %s: %w", name, err)
	}

	g, err := startCleanupProcess(signal, temporary)
	if err != nil {
		return nil, err
	}
	return &serverInstance{name: name, dir: dir, guard: g}, nil
}

// stopProcess stops the process, if there is one.
func (i *serverInstance) stopProcess(sig syscall.Signal) error {
	i.mu.Lock()
	defer i.mu.Unlock()

	if i.proc == nil {
		return nil
	}

	err := i.proc.SignalAndWait(sig)
	i.proc = nil
	return errors.Join(err, i.guard.clearServerPID())
}

// kill ends the process and its children with SIGKILL.
func (i *serverInstance) kill() error {
	var children []int
	if pid := i.PID(); pid != 0 {
		children = childrenOf(pid)
	}
	return errors.Join(i.stopProcess(syscall.SIGKILL), killAll(children))
}

// close stops the server, and then lets the cleanup process remove the server's directory if it is
// temporary.
func (i *serverInstance) close(sig syscall.Signal) error {
	if i.guard == nil { // the server is shared, and another process owns it
		return nil
	}
	return errors.Join(i.stopProcess(sig), i.guard.close())
}

// startProcess starts the server's process. It is an error if the server already runs.
func (i *serverInstance) startProcess(c command) (*Process, error) {
	i.mu.Lock()
	defer i.mu.Unlock()

	if i.proc != nil {
		select {
		case <-i.proc.done: // it has ended by itself
		default:
			return nil, fmt.Errorf("starting %s: it is running already", i.name)
		}
	}

	c.name = i.name
	c.dir = i.dir
	c.log = i.logFile()
	proc, err := launchServer(i.guard, c)
	if err != nil {
		return nil, err
	}

	i.proc = proc
	return proc, nil
}

// PID returns the PID of the current process, or 0 after a stop.
func (i *serverInstance) PID() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.proc == nil {
		return 0
	}
	return i.proc.PID()
}

// Dir returns the server's directory.
func (i *serverInstance) Dir() string { return i.dir }

func (i *serverInstance) logFile() string { return filepath.Join(i.dir, "server.log") }

// Log returns the tail of the output of the latest run, for a test's error message.
func (i *serverInstance) Log() string {
	text, err := os.ReadFile(i.logFile())
	if err != nil {
		return "(unreadable: " + err.Error() + ")"
	}
	return lastLines(string(text), 1000)
}
