// Package machine reads /proc: what this machine is, and what its processes use.
package machine

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/proctree"
)

// Processor returns the model of the CPU.
func Processor() string { return field("/proc/cpuinfo", "model name") }

// TotalMemory returns the size of the memory, with its unit.
func TotalMemory() string {
	size, err := sizeField("/proc/meminfo", "MemTotal")
	if err != nil {
		return "unknown"
	}
	return fmt.Sprintf("%.0f GB", float64(size>>10)/1e6)
}

// Kernel returns the release of Linux.
func Kernel() string { return firstWords("/proc/sys/kernel/osrelease", 1) }

// LoadAverage returns the load of the last 1, 5 and 15 minutes.
func LoadAverage() string { return firstWords("/proc/loadavg", 3) }

// PeakMemory returns the peak memory of a process in bytes.
func PeakMemory(pid int) (int64, error) { return Memory(pid, "VmHWM") }

// Memory returns one of the sizes in /proc/PID/status, in bytes.
func Memory(pid int, name string) (int64, error) {
	return sizeField(fmt.Sprintf("/proc/%d/status", pid), name)
}

// Resources is what a process and its descendants use together.
type Resources struct {
	CPU     time.Duration
	Threads int
	Peak    int64 // bytes
	Child   int   // the PID of the last descendant, such as a node's store process
}

// ReadResources sums the resources of processes and of their running descendants.
func ReadResources(pids ...int) (sum Resources, _ error) {
	for _, pid := range pids {
		tree := proctree.Read(pid)
		if tree == nil {
			return sum, fmt.Errorf("reading the resources of process %d: it has ended", pid)
		}

		for _, p := range tree {
			peak, err := PeakMemory(p.PID)
			if err != nil {
				return sum, err
			}

			sum.CPU += seconds(p.CPUTime())
			sum.Threads += p.NumThreads
			sum.Peak += peak
			if p.PID != pid {
				sum.Child = p.PID
			}
		}
	}
	return sum, nil
}

func firstWords(path string, n int) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return "unknown"
	}
	return strings.Join(strings.Fields(string(text))[:n], " ")
}

// field returns the value of a file's first line "name : value".
func field(path, name string) string {
	text, _ := os.ReadFile(path) // an unreadable file has no such line
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return "unknown"
}

// sizeField returns the bytes of a line "name: 123 kB".
func sizeField(path, name string) (int64, error) {
	var kB int64
	if _, err := fmt.Sscanf(field(path, name), "%d kB", &kB); err != nil {
		return 0, fmt.Errorf("reading %s of %s: %w", name, path, err)
	}
	return kB << 10, nil
}
