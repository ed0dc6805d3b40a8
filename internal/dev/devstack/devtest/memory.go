package devtest

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Memory is the memory that a process has allocated, in Go or in C. The kernel's own peak, VmHWM,
// also counts the pages of the executable, which depend on the build and on the page cache.
type Memory struct {
	peak atomic.Int64
}

// WatchMemory samples the memory of a process, until the process or the test ends.
func WatchMemory(t testing.TB, pid int) *Memory {
	t.Helper()
	const interval = 10 * time.Millisecond // allocators keep freed memory for much longer

	m := new(Memory)
	if err := m.sample(pid); err != nil {
		t.Fatal(err)
	}

	var sampler sync.WaitGroup
	t.Cleanup(sampler.Wait)
	sampler.Go(func() {
		for tick := time.Tick(interval); t.Context().Err() == nil && m.sample(pid) == nil; {
			<-tick
		}
	})
	return m
}

// PeakMB returns the highest sample so far.
func (m *Memory) PeakMB() int { return int(m.peak.Load() / 1e6) }

func (m *Memory) sample(pid int) error {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return fmt.Errorf("reading the memory of process %d: %w", pid, err)
	}

	var bytes int64
	for _, field := range []string{"RssAnon:", "RssShmem:", "VmSwap:"} {
		var kB int64
		_, value, _ := strings.Cut(string(status), field)
		if _, err := fmt.Sscan(value, &kB); err != nil {
			return fmt.Errorf("reading %s of process %d: %w", field, pid, err)
		}
		bytes += kB << 10
	}

	m.peak.Store(max(m.peak.Load(), bytes))
	return nil
}
