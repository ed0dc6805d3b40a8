package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// describeEnvironment returns the machine, the versions and the settings of the measurement, for
// the report.
func (b *bench) describeEnvironment(ctx context.Context) ([][2]string, error) {
	revision, err := b.kafkasyncRevision(ctx)
	if err != nil {
		return nil, err
	}
	_, librdkafka := ck.LibraryVersion()
	about := [][2]string{
		{"date", time.Now().UTC().Format("2006-01-02 15:04 MST")},
		{"command", "`" + b.o.command + "`"},
		{"kafkasync", revision},
		{"machine", fmt.Sprintf("%s, %d cores for everything: servers, kafkasync, writers", readProcField("/proc/cpuinfo", "model name"), runtime.NumCPU())},
		{"memory", totalMemory()},
		{"kernel", kernelVersion()},
		{"Kafka", b.kafka.Version() + ", one broker, 12 partitions, acks=all"},
		{"Go, librdkafka", runtime.Version() + ", " + librdkafka},
		{"rounds", fmt.Sprintf("%d, in each all that is compared on the same log or topic, in turns", b.o.rounds)},
		{"load average before", loadAverage()},
	}
	version, width, err := b.db.versionAndRowSize(ctx)
	about = append(about, [2]string{b.db.labelsAndSampleHeaders().server, version})
	if len(b.o.selectedBenchmarks()) > 0 {
		about = append(about, [2]string{"rows", fmt.Sprintf("%d of %.0f bytes in 11 columns", b.o.rows, width)})
	}
	return about, err
}

// kafkasyncRevision returns the revision from which kafkasync was built.
func (b *bench) kafkasyncRevision(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, b.binary, "version").Output()
	if err != nil {
		return "", fmt.Errorf("asking kafkasync for its version: %w", err)
	}
	for line := range strings.Lines(string(out)) {
		if rest, ok := strings.CutPrefix(line, "revision"); ok {
			return strings.TrimSpace(rest), nil
		}
	}
	return "unknown", nil
}

// readProcField returns the value of the first line "name : value" of a file in /proc.
func readProcField(path, name string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return "unknown"
	}
	for line := range strings.Lines(string(text)) {
		key, value, ok := strings.Cut(line, ":")
		if ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return "unknown"
}

func totalMemory() string {
	var kb int64
	if _, err := fmt.Sscanf(readProcField("/proc/meminfo", "MemTotal"), "%d", &kb); err != nil {
		return "unknown"
	}
	return fmt.Sprintf("%.0f GB", float64(kb)/1e6)
}

func kernelVersion() string {
	var u syscall.Utsname
	if err := syscall.Uname(&u); err != nil {
		return "unknown"
	}
	var release strings.Builder
	for _, c := range u.Release {
		if c == 0 {
			break
		}
		release.WriteByte(byte(c))
	}
	return release.String()
}

func loadAverage() string {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "unknown"
	}
	return strings.Join(strings.Fields(string(text))[:3], " ")
}

// tick is the unit of CPU times in /proc. It is the same on every Linux that Go supports.
const tick = 10 * time.Millisecond

// cpuTime returns the CPU time of a process, including threads that have exited.
func cpuTime(pid int) (time.Duration, error) {
	return readCPUTimeFromStatFile(fmt.Sprintf("/proc/%d/stat", pid))
}

func readCPUTimeFromStatFile(path string) (time.Duration, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, fmt.Errorf("reading processor times: %w", err)
	}
	return parseProcessCPUTime(text)
}

// parseProcessCPUTime returns the sum of utime and stime, the 14th and 15th field of a
// /proc/PID/stat.
func parseProcessCPUTime(text []byte) (time.Duration, error) {
	// The second field, the program's name, is in parentheses and may contain parentheses and
	// spaces.
	fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:])
	if len(fields) < 13 {
		return 0, fmt.Errorf("reading processor times: got %d fields, want more", len(fields))
	}
	user, err := strconv.ParseInt(string(fields[11]), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("reading processor times: %w", err)
	}
	system, err := strconv.ParseInt(string(fields[12]), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("reading processor times: %w", err)
	}
	return time.Duration(user+system) * tick, nil
}

// familyCPUTime returns the CPU time of a process and its children, including those that have ended.
func familyCPUTime(pid int) (total time.Duration, _ error) {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return 0, fmt.Errorf("listing processes: %w", err)
	}

	id := strconv.Itoa(pid)
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may have ended
		fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))

		const parent, utime, cstime = 1, 11, 14
		if len(fields) <= cstime || fields[parent] != id && file != "/proc/"+id+"/stat" {
			continue
		}

		for _, field := range fields[utime : cstime+1] {
			ticks, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				return 0, fmt.Errorf("reading processor times: %w", err)
			}
			total += time.Duration(ticks) * tick
		}
	}
	return total, nil
}

// machineCPUTime returns the CPU time of all processes of this machine.
func machineCPUTime() (time.Duration, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, fmt.Errorf("reading processor times: %w", err)
	}
	return parseBusyCPUTime(string(text))
}

// parseBusyCPUTime returns the busy time of all CPUs from the first line of /proc/stat. The line's
// first fields are user, nice, system, idle, iowait, irq and softirq. The remaining fields are
// ignored: they are already included in those, or count the time of other virtual machines.
func parseBusyCPUTime(text string) (time.Duration, error) {
	line, _, _ := strings.Cut(text, "\n")
	fields := strings.Fields(line)
	if len(fields) < 8 || fields[0] != "cpu" {
		return 0, fmt.Errorf("reading processor times: got %q, want the sum over all processors", line)
	}
	var sum time.Duration
	for _, i := range []int{1, 2, 3, 6, 7} {
		n, err := strconv.ParseInt(fields[i], 10, 64)
		if err != nil {
			return 0, fmt.Errorf("reading processor times: %w", err)
		}
		sum += time.Duration(n) * tick
	}
	return sum, nil
}

// librdkafkaCPUTime returns the CPU time of librdkafka's threads in a process. Their names
// are rdk:main, rdk:broker1 and so on.
func librdkafkaCPUTime(pid int) (time.Duration, error) {
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/[0-9]*", pid))
	if err != nil {
		return 0, err
	}
	var sum time.Duration
	for _, task := range tasks {
		name, err := os.ReadFile(filepath.Join(task, "comm"))
		if err != nil || !strings.HasPrefix(string(name), "rdk:") {
			continue // the thread may have exited
		}
		used, err := readCPUTimeFromStatFile(filepath.Join(task, "stat"))
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// peakMemory returns the peak memory of a process in bytes.
func peakMemory(pid int) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, fmt.Errorf("reading the memory of a process: %w", err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			kb, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
			if err != nil {
				return 0, fmt.Errorf("reading the memory of a process: %w", err)
			}
			return kb << 10, nil
		}
	}
	return 0, fmt.Errorf("reading the memory of process %d: there is no VmHWM", pid)
}

// replicationSenderCPUTime returns the CPU time of the WAL sender or binlog dump thread, or 0 if it
// has exited.
func replicationSenderCPUTime(tid int) time.Duration {
	used, err := readCPUTimeFromStatFile(fmt.Sprintf("/proc/%d/task/%[1]d/stat", tid))
	if err != nil {
		return 0
	}
	return used
}

// usage holds the CPU time used by the measured process, by its librdkafka threads, by the
// database's walsender or binlog dump thread, and by the whole machine.
type usage struct{ all, librdkafka, sender, machine time.Duration }

func (s *sample) setCPUTimes(before, after usage) {
	s.cpu, s.librdkafka, s.sender = after.all-before.all, after.librdkafka-before.librdkafka, max(0, after.sender-before.sender)
	s.others = after.machine - before.machine - s.cpu - s.sender
}

// readCPUUsage reads the CPU times. server is the ID of the WAL sender or binlog dump thread, or 0
// for none.
func readCPUUsage(pid, server int) (u usage, err error) {
	if u.all, err = cpuTime(pid); err != nil {
		return u, err
	}
	if u.librdkafka, err = librdkafkaCPUTime(pid); err != nil {
		return u, err
	}
	if server != 0 {
		u.sender = replicationSenderCPUTime(server)
	}
	u.machine, err = machineCPUTime()
	return u, err
}

// The machine is idle if it uses less than idleShare of one core for idleSpan.
const (
	idleSpan  = 500 * time.Millisecond
	idleShare = 0.1
)

// awaitIdle waits until the machine is idle. Otherwise the work that a workload leaves behind would
// slow down the reader that is measured first: MySQL flushes pages and purges old rows, the JVM
// compiles Kafka's code, and the kernel writes back files. The wait is limited, because other
// programs may be running.
func (b *bench) awaitIdle(ctx context.Context) error {
	if b.o.rest == 0 {
		return nil
	}
	began := time.Now()
	last, at := time.Duration(-1), began
	err := pollEvery(ctx, idleSpan, func() (bool, error) {
		busy, err := machineCPUTime()
		now := time.Now()
		still := last >= 0 && (busy-last).Seconds() < idleShare*now.Sub(at).Seconds()
		last, at = busy, now
		return still || now.Sub(began) > b.o.rest, err
	})
	if waited := time.Since(began); waited > b.o.rest {
		b.progressf("the machine does not come to rest: measuring beside what it does")
	} else if waited > 2*time.Second {
		b.progressf("the machine came to rest after %.1f s", waited.Seconds())
	}
	return err
}
