//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/proctree"
)

// The shell ends only when it is continued after a freeze.
func TestRun_FreezesCommandAndReturnsItsResult(t *testing.T) {
	var log strings.Builder
	script := "trap 'exit 3' CONT; while :; do sleep 0.01; done"

	err := run(t.Context(), []string{"-seed", "7", "-pause", "20ms", "-freeze", "1ms", "sh", "-c", script}, &log)

	if err == nil || err.Error() != "exit status 3" {
		t.Errorf("got %v, want exit status 3", err)
	}
	if got := log.String(); !strings.Contains(got, "freezing all processes") || !strings.Contains(got, "seed 7") {
		t.Errorf("got %q, want a freeze and the seed", got)
	}
}

func TestRun_RejectsMissingCommand(t *testing.T) {
	if err := run(t.Context(), nil, io.Discard); err == nil {
		t.Error("got no error, want one")
	}
}

func startSleeper(t *testing.T) (pid int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sleep", "3600")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = cmd.Wait() })
	return cmd.Process.Pid
}

func TestProcessTree_FindsChildInAnotherSession(t *testing.T) {
	child := startSleeper(t)

	tree := proctree.Read(syscall.Getpid())

	if !slices.ContainsFunc(tree, func(p procfs.ProcStat) bool { return p.PID == child }) {
		t.Errorf("got %v, want process %d in it", tree, child)
	}
	if slices.ContainsFunc(tree, func(p procfs.ProcStat) bool { return p.PID == syscall.Getppid() }) {
		t.Errorf("got %v, want no parent in it", tree)
	}
}

func TestFreeze_ContinuesProcessesWhenInterrupted(t *testing.T) {
	pid := startSleeper(t)
	isStopped := func() bool {
		p, _ := proctree.Stat(pid)
		return p.State == "T"
	}

	ctx, interrupt := context.WithCancel(t.Context())
	go freeze(ctx, []procfs.ProcStat{{PID: pid}}, time.Hour)
	devtest.Until(t, time.Minute, "the process is stopped", isStopped)

	interrupt()
	devtest.Until(t, time.Minute, "the process continues", func() bool { return !isStopped() })
}

func TestOneProgram_TakesServerWithItsBackends(t *testing.T) {
	tree := []procfs.ProcStat{
		{PID: 1, Comm: "make"},
		{PID: 2, PPID: 1, Comm: "go"},
		{PID: 3, PPID: 2, Comm: "e2e.test"},
		{PID: 4, PPID: 3, Comm: "postgres"},
		{PID: 5, PPID: 4, Comm: "postgres"},
	}

	var got []string
	for seed := range uint64(50) {
		var pids []int
		for _, p := range oneProgram(tree, rand.New(rand.NewPCG(seed, 0))) {
			pids = append(pids, p.PID)
		}
		got = append(got, fmt.Sprint(pids))
	}

	slices.Sort(got)
	if got, want := slices.Compact(got), []string{"[3]", "[4 5]"}; !slices.Equal(got, want) {
		t.Errorf("got the programs %v, want %v", got, want)
	}
}
