package stream

import (
	"fmt"
	"os"
	"time"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/report"
)

// sample is one measurement of a throughput.
type sample struct {
	rows int
	took time.Duration
	peak int64 // peak memory in bytes; 0 if unknown

	// CPU times
	cpu        time.Duration // of the process
	librdkafka time.Duration // of its librdkafka threads, included in cpu
	sender     time.Duration // of the walsender or binlog dump thread
	others     time.Duration // of all other processes: Kafka, this program and unrelated ones

	end reading
}

func (s sample) rowsPerSecond() float64 { return float64(s.rows) / s.took.Seconds() }
func (s sample) cpuPerRow() float64     { return s.microsecondsPerRow(s.cpu) }
func (s sample) peakMegabytes() float64 { return report.Megabytes(s.peak) }

func (s sample) microsecondsPerRow(d time.Duration) float64 {
	return float64(d.Nanoseconds()) / 1000 / float64(s.rows)
}

func (s sample) String() string {
	return fmt.Sprintf("%.0f rows/s, %.1f us of CPU a row (librdkafka's threads %.1f), the server's sender %.1f, others %.1f, %.0f MB",
		s.rowsPerSecond(), s.cpuPerRow(), s.microsecondsPerRow(s.librdkafka), s.microsecondsPerRow(s.sender),
		s.microsecondsPerRow(s.others), s.peakMegabytes())
}

// meter watches a process, and the walsender or binlog dump thread that feeds it (0 for none).
type meter struct{ pid, sender int }

// reading holds the CPU times at one moment.
type reading struct {
	at                               time.Time
	cpu, librdkafka, sender, machine time.Duration
}

func (m meter) read() (r reading, err error) {
	r.at = time.Now()
	if r.cpu, err = machine.CPUTime(m.pid); err != nil {
		return r, err
	}
	r.librdkafka = machine.LibrdkafkaCPUTime(m.pid)

	r.sender = machine.ThreadCPUTime(m.sender)
	r.machine, err = machine.BusyTime()
	return r, err
}

// measure returns what the process uses until work returns.
func (m meter) measure(rows int, work func() error) (sample, error) {
	start, err := m.read()
	if err != nil {
		return sample{}, err
	}
	return m.measureFrom(start, rows, work)
}

// measureFrom is like measure, but counts from an earlier reading.
func (m meter) measureFrom(start reading, rows int, work func() error) (s sample, err error) {
	if err := work(); err != nil {
		return s, err
	}
	end, err := m.read()
	if err != nil {
		return s, err
	}

	s = sample{
		rows:       rows,
		took:       end.at.Sub(start.at),
		cpu:        end.cpu - start.cpu,
		librdkafka: end.librdkafka - start.librdkafka,
		sender:     max(0, end.sender-start.sender),
		end:        end,
	}
	s.others = end.machine - start.machine - s.cpu - s.sender
	s.peak, err = machine.PeakMemory(m.pid)
	return s, err
}

// measureBaseline measures work that this process does. Its memory would say nothing.
func measureBaseline(rows int, work func() error) (sample, error) {
	m := meter{pid: os.Getpid()}
	start, err := m.read()
	if err != nil {
		return sample{}, err
	}

	start.at = time.Now() // the work has not run during the reading
	s, err := m.measureFrom(start, rows, work)
	s.peak = 0
	return s, err
}
