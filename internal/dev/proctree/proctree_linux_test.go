package proctree

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"github.com/prometheus/procfs"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// startShell starts a shell with one child, and returns the IDs of both.
func startShell(t *testing.T) (shell, child int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", "sleep 600 & echo $!; wait")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	if _, err := fmt.Fscan(out, &child); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(child, syscall.SIGKILL)
		_ = cmd.Wait() // reports the kill
	})
	return cmd.Process.Pid, child
}

func pidsOfTree(root int) []int {
	return slicesx.Map(Read(root), func(p procfs.ProcStat) int { return p.PID })
}

func TestRead_FindsDescendantsButNoSiblings(t *testing.T) {
	shell, child := startShell(t)
	startShell(t)

	if got, want := pidsOfTree(shell), []int{shell, child}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := pidsOfTree(os.Getpid()); !slices.Contains(got, child) {
		t.Errorf("got %v, want the grandchild %d in it", got, child)
	}
}
