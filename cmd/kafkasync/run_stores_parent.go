package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
)

// parentPipeVariable tells a child process that its file descriptor 3 is a pipe from its parent.
const parentPipeVariable = "KAFKASYNC_PARENT_PIPE"

// attachParentPipe gives cmd a pipe that the kernel closes when this process dies, even by SIGKILL.
// Call release after cmd has exited.
func attachParentPipe(cmd *exec.Cmd) (release func(), err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("creating a pipe for the store process: %w", err)
	}

	cmd.ExtraFiles = []*os.File{r}
	cmd.Env = append(cmd.Environ(), parentPipeVariable+"=1")
	return func() { _, _ = r.Close(), w.Close() }, nil // nothing was written
}

// exitWithParent ends this process when the pipe of attachParentPipe is closed. It skips the
// shutdown, which would wait for the dead node while a restarted node runs the same stores.
func exitWithParent() {
	if os.Getenv(parentPipeVariable) == "" {
		return
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.NewFile(3, "parent")) // an error also means that it is gone
		os.Exit(1)
	}()
}
