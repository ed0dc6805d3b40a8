package machine

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// tick is the unit of CPU times in /proc. It is the same on every Linux that Go supports.
const tick = 10 * time.Millisecond

// The places in the result of statFields.
const (
	parent = 1
	utime  = 11
	stime  = 12
	cstime = 14
)

// CPUTime returns the sum of the CPU times of processes, including threads that have exited.
func CPUTime(pids ...int) (sum time.Duration, _ error) {
	for _, pid := range pids {
		used, err := readCPUTime(fmt.Sprint("/proc/", pid))
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// ThreadCPUTime returns the CPU time of a thread, or 0 if there is no such thread.
func ThreadCPUTime(tid int) time.Duration {
	used, _ := readCPUTime(fmt.Sprintf("/proc/%d/task/%[1]d", tid))
	return used
}

// LibrdkafkaCPUTime returns the CPU time of librdkafka's threads in a process. Their names are
// rdk:main, rdk:broker1 and so on.
func LibrdkafkaCPUTime(pid int) (sum time.Duration, _ error) {
	for _, thread := range threads(pid) {
		name, _ := os.ReadFile(thread + "/comm") // the thread may have exited
		if !strings.HasPrefix(string(name), "rdk:") {
			continue
		}

		used, err := readCPUTime(thread)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// FamilyCPUTime returns the CPU time of a process and its children, including those that have
// ended.
func FamilyCPUTime(pid int) (time.Duration, error) {
	id := strconv.Itoa(pid)
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid

	var ticks []string
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may have ended
		fields := statFields(string(text))
		if len(fields) > cstime && (fields[parent] == id || file == "/proc/"+id+"/stat") {
			ticks = append(ticks, fields[utime:cstime+1]...)
		}
	}
	return sumTicks(ticks...)
}

// BusyTime returns the CPU time of all processes of this machine.
func BusyTime() (time.Duration, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, err
	}
	return parseBusyTime(string(text))
}

// parseBusyTime returns the busy time of all CPUs from the first line of /proc/stat. The line's
// first fields are user, nice, system, idle, iowait, irq and softirq. The remaining fields are
// ignored: they are already included in those, or count the time of other virtual machines.
func parseBusyTime(text string) (time.Duration, error) {
	line, _, _ := strings.Cut(text, "\n")
	fields := strings.Fields(line)
	if len(fields) < 8 || fields[0] != "cpu" {
		return 0, fmt.Errorf("reading CPU times: got %q, want the sum over all processors", line)
	}
	return sumTicks(fields[1], fields[2], fields[3], fields[6], fields[7])
}

// readCPUTime returns the CPU time of the process or thread that has this folder.
func readCPUTime(folder string) (time.Duration, error) {
	text, err := os.ReadFile(folder + "/stat")
	if err != nil {
		return 0, err
	}
	return parseCPUTime(string(text))
}

func parseCPUTime(stat string) (time.Duration, error) {
	fields := statFields(stat)
	if len(fields) <= stime {
		return 0, fmt.Errorf("reading CPU times: got %d fields, want more", len(fields))
	}
	return sumTicks(fields[utime], fields[stime])
}

// statFields returns the fields of a /proc/PID/stat that follow the program's name. The name is in
// parentheses, and may contain parentheses and spaces.
func statFields(stat string) []string {
	return strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
}

func sumTicks(fields ...string) (sum time.Duration, _ error) {
	for _, field := range fields {
		ticks, err := strconv.Atoi(field)
		if err != nil {
			return 0, fmt.Errorf("reading CPU times: %w", err)
		}
		sum += time.Duration(ticks) * tick
	}
	return sum, nil
}
