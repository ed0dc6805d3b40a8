package machine

import (
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/kafkasync/kafkasync/internal/dev/proctree"
)

// CPUTime returns the sum of the CPU times of processes, including threads that have exited.
func CPUTime(pids ...int) (sum time.Duration, _ error) {
	for _, pid := range pids {
		stat, err := proctree.Stat(pid)
		if err != nil {
			return 0, fmt.Errorf("reading CPU times: %w", err)
		}
		sum += seconds(stat.CPUTime())
	}
	return sum, nil
}

// ThreadCPUTime returns the CPU time of a thread, or 0 if there is no such thread.
func ThreadCPUTime(tid int) time.Duration {
	// /proc/TID/stat has the time of the whole process, unlike /proc/TID/task/TID/stat.
	thread, err := procfs.NewProc(tid)
	if err == nil {
		thread, err = thread.Thread(tid)
	}
	if err != nil {
		return 0
	}

	stat, _ := thread.Stat() // the thread may have exited
	return seconds(stat.CPUTime())
}

// LibrdkafkaCPUTime returns the CPU time of librdkafka's threads in a process. Their names are
// rdk:main, rdk:broker1 and so on.
func LibrdkafkaCPUTime(pid int) (sum time.Duration) {
	threads, _ := procfs.AllThreads(pid) // the process may have ended
	for _, thread := range threads {
		if stat, err := thread.Stat(); err == nil && strings.HasPrefix(stat.Comm, "rdk:") {
			sum += seconds(stat.CPUTime())
		}
	}
	return sum
}

// FamilyCPUTime returns the CPU time of a process and its descendants, including those that have
// ended.
func FamilyCPUTime(pid int) time.Duration { return seconds(proctree.CPUSeconds(proctree.Read(pid))) }

// BusyTime returns the CPU time of all processes of this machine.
func BusyTime() (time.Duration, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}

	stat, err := proc.Stat()
	return busyTime(stat.CPUTotal), err
}

// busyTime leaves out the time of guests, which User includes, and of other virtual machines.
func busyTime(cpu procfs.CPUStat) time.Duration {
	return seconds(cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ)
}

func seconds(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }
