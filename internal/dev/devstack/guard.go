package devstack

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// guardScript cleans up after its parent. It reads lines from a pipe: the server's PID, or an empty
// line once the server has exited. The last line counts. The kernel closes the pipe when the parent
// exits or is killed, and the script then stops the server and removes its temporary directory.
// SIGCONT is for a server that a test has frozen.
const guardScript = `
signal=$1 folder=$2 pid=
while read -r line; do pid=$line; done
if [ -n "$pid" ]; then
	kill -s CONT "$pid"
	kill -s "$signal" "$pid"
	n=0
	while [ $n -lt 100 ] && kill -0 "$pid"; do sleep 0.1; n=$((n + 1)); done
	kill -s KILL "$pid"
fi
[ -z "$folder" ] || rm -rf -- "$folder"
`

// wrapScript writes its own PID to the cleanup process's pipe and then execs the server, so the
// cleanup process knows the PID before the server runs.
const wrapScript = `echo $$ >&3; exec 3>&-; exec "$@"`

// cleanupProcess is a child process that stops a server and removes its temporary directory, even
// if this process is killed. A parent-death signal would not be enough: only Linux has it, it is
// sent when the parent thread exits rather than the process, and it removes no directory.
type cleanupProcess struct {
	cmd  *exec.Cmd
	pipe *os.File
}

// startCleanupProcess starts a shell process that cleans up once its pipe is closed, at the latest
// when this process dies. The shell sends the named signal to the server that launchServer
// registered, and then removes dir, unless dir is "".
//
// laterCleanupPipes holds the pipes of other cleanup processes that must run after the new one. The
// new process delays them by keeping their pipes open until it exits.
func startCleanupProcess(signal, dir string, laterCleanupPipes ...*os.File) (*cleanupProcess, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("opening the guard's pipe: %w", err)
	}

	cmd := exec.Command("/bin/sh", "-c", guardScript, "devstack-guard", signal, dir) //nolint:noctx // it must outlive every context
	cmd.Stdin = r
	cmd.ExtraFiles = laterCleanupPipes
	cmd.Dir = "/"
	// Run the cleanup process in a new session, so that neither Ctrl-C nor a signal to our process
	// group kills it.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}

	err = cmd.Start()
	if closed := r.Close(); err == nil {
		err = closed
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("starting the guard: %w", err), w.Close())
	}
	return &cleanupProcess{cmd: cmd, pipe: w}, nil
}

// clearServerPID tells the cleanup process that the server has exited and need not be stopped.
func (p *cleanupProcess) clearServerPID() error {
	if _, err := p.pipe.WriteString("\n"); err != nil {
		return fmt.Errorf("telling the guard that the server ended: %w", err)
	}
	return nil
}

// close makes the cleanup process do its work now, and waits for it to exit. Further calls do
// nothing.
func (p *cleanupProcess) close() error {
	if err := p.pipe.Close(); errors.Is(err, os.ErrClosed) {
		return nil
	} else if err != nil {
		return fmt.Errorf("closing the guard's pipe: %w", err)
	}

	// Ignore the exit status. The script may fail harmlessly, for example if the directory has
	// already been removed.
	if err := p.cmd.Wait(); err != nil && !isExitError(err) {
		return fmt.Errorf("waiting for the guard: %w", err)
	}
	return nil
}

func isExitError(err error) bool {
	var exit *exec.ExitError
	return errors.As(err, &exit)
}
