package devtest

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/procfs"
)

// Memory is the memory that a process has allocated, in Go or in C. The kernel's own peak, VmHWM,
// also counts the pages of the executable, which depend on the build and on the page cache.
type Memory struct {
	peak atomic.Uint64
}

// WatchMemory samples the memory of a process, until the process or the test ends.
func WatchMemory(t testing.TB, pid int) *Memory {
	t.Helper()
	const interval = 10 * time.Millisecond // allocators keep freed memory for much longer

	m := new(Memory)
	process, err := procfs.NewProc(pid)
	if err == nil {
		err = m.sample(process)
	}
	if err != nil {
		t.Fatalf("reading the memory of process %d: %v", pid, err)
	}

	var sampler sync.WaitGroup
	t.Cleanup(sampler.Wait)
	sampler.Go(func() {
		for tick := time.Tick(interval); t.Context().Err() == nil && m.sample(process) == nil; {
			<-tick
		}
	})
	return m
}

// PeakMB returns the highest sample so far.
func (m *Memory) PeakMB() int { return int(m.peak.Load() / 1e6) }

func (m *Memory) sample(process procfs.Proc) error {
	status, err := process.NewStatus()
	m.peak.Store(max(m.peak.Load(), status.RssAnon+status.RssShmem+status.VmSwap))
	return err
}
