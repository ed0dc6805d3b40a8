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

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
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

	tree := processTree(syscall.Getpid())

	if !slices.ContainsFunc(tree, func(p process) bool { return p.pid == child }) {
		t.Errorf("got %v, want process %d in it", tree, child)
	}
	if slices.ContainsFunc(tree, func(p process) bool { return p.pid == syscall.Getppid() }) {
		t.Errorf("got %v, want no parent in it", tree)
	}
}

func TestFreeze_ContinuesProcessesWhenInterrupted(t *testing.T) {
	pid := startSleeper(t)
	isStopped := func() bool {
		p, _ := readProcess(fmt.Sprintf("/proc/%d/stat", pid))
		return p.stopped
	}

	ctx, interrupt := context.WithCancel(t.Context())
	go freeze(ctx, []process{{pid: pid}}, time.Hour)
	devtest.Until(t, time.Minute, "the process is stopped", isStopped)

	interrupt()
	devtest.Until(t, time.Minute, "the process continues", func() bool { return !isStopped() })
}

func TestOneProgram_TakesServerWithItsBackends(t *testing.T) {
	tree := []process{
		{pid: 1, name: "make"},
		{pid: 2, parent: 1, name: "go"},
		{pid: 3, parent: 2, name: "e2e.test"},
		{pid: 4, parent: 3, name: "postgres"},
		{pid: 5, parent: 4, name: "postgres"},
	}

	var got []string
	for seed := range uint64(50) {
		var pids []int
		for _, p := range oneProgram(tree, rand.New(rand.NewPCG(seed, 0))) {
			pids = append(pids, p.pid)
		}
		got = append(got, fmt.Sprint(pids))
	}

	slices.Sort(got)
	if got, want := slices.Compact(got), []string{"[3]", "[4 5]"}; !slices.Equal(got, want) {
		t.Errorf("got the programs %v, want %v", got, want)
	}
}
