package delayer_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink"
)

// processVariable is set to a spec when the test binary is to run as a process with a delayer.
const processVariable = "DELAYER_TEST_PROCESS"

// spec configures such a process.
type spec struct {
	Name    string // client.id
	Topic   string
	Brokers string
	Delay   time.Duration
	Pairs   []kafkasync.Pair

	KillAfter    int  // kill the process when this batch is acknowledged, before the member knows
	FreezeBefore int  // freeze the process before this batch is published
	Count        bool // print librdkafka's statistics
}

// runProcess is the main function of such a process.
func runProcess(text string) int {
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	var s spec
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		log.Error("reading what to run", "err", err)
		return 1
	}

	cfg := (&kafkaFixture{topic: s.Topic, brokers: s.Brokers, delay: s.Delay}).settings(s.Name, s.Pairs...)
	cfg.Logger = log
	open := cfg.OpenSink
	cfg.OpenSink = func(ctx context.Context) (sink.Sink, error) {
		out, err := open(ctx)
		return &faultySink{Sink: out, spec: s}, err
	}

	if s.Count {
		cfg.Properties["statistics.interval.ms"] = "200"
		delayer.Fetched(&cfg, func(statistics string) { _, _ = fmt.Fprintln(os.Stdout, statistics) })
	}

	d, err := delayer.New(cfg)
	if err != nil {
		log.Error("making a delayer", "err", err)
		return 1
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	supervise(ctx, d, log)
	return 0
}

// faultySink is a sink whose Publish kills or freezes the process, as the spec says.
type faultySink struct {
	sink.Sink

	spec spec
	n    int
}

func (f *faultySink) Publish(ctx context.Context, msgs []kafkasync.Message) error {
	f.n++
	if f.n == f.spec.FreezeBefore {
		if err := syscall.Kill(os.Getpid(), syscall.SIGSTOP); err != nil {
			return err
		}
	}

	err := f.Sink.Publish(ctx, msgs)
	if f.n == f.spec.KillAfter && err == nil {
		err = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
	return err
}

// process is a running process with a delayer.
type process struct {
	name string
	cmd  *exec.Cmd
	log  *syncBuffer // the log of the process
	out  *syncBuffer // librdkafka's statistics, if spec.Count is set
	done chan struct{}
}

// process starts a process, which ends with the test.
func (f *kafkaFixture) process(t testing.TB, what spec, pair kafkasync.Pair) *process {
	t.Helper()
	executable, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return f.processOf(t, executable, what, pair)
}

func (f *kafkaFixture) processOf(t testing.TB, executable string, what spec, pair kafkasync.Pair) *process {
	t.Helper()
	what.Topic, what.Brokers, what.Delay, what.Pairs = f.topic, f.brokers, f.delay, []kafkasync.Pair{pair}
	encoded, err := json.Marshal(what)
	if err != nil {
		t.Fatal(err)
	}

	p := &process{name: what.Name, log: &syncBuffer{}, out: &syncBuffer{}, done: make(chan struct{})}
	p.cmd = exec.CommandContext(context.WithoutCancel(t.Context()), executable)
	p.cmd.Env = append(os.Environ(), processVariable+"="+string(encoded))
	p.cmd.Stdout, p.cmd.Stderr = p.out, p.log
	// The process ends with the test binary, even if that is killed.
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}

	go func() {
		defer close(p.done)
		_ = p.cmd.Wait() // the state says how it ended
	}()

	t.Cleanup(func() {
		p.kill(t)
		if t.Failed() {
			t.Logf("process %s (%s) logged:\n%s", p.name, p.cmd.ProcessState, p.log)
		}
		for _, bad := range []string{"DATA RACE", "panic:", "goroutine 1 ["} {
			if strings.Contains(p.log.String(), bad) {
				t.Errorf("process %s: its log has %q:\n%s", p.name, bad, p.log)
			}
		}
	})
	return p
}

// kill ends the process with SIGKILL, if it still runs, and waits.
func (p *process) kill(t testing.TB) {
	t.Helper()
	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		t.Errorf("killing process %s: %v", p.name, err)
	}
	<-p.done
}

// awaitDeath waits until the process has killed itself.
func (p *process) awaitDeath(t testing.TB) {
	t.Helper()
	select {
	case <-p.done:
	case <-time.After(time.Minute):
		t.Fatalf("process %s has not ended after a minute", p.name)
	}

	if status := p.cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGKILL {
		t.Fatalf("process %s: got %s, want SIGKILL", p.name, p.cmd.ProcessState)
	}
}

// terminate shuts the process down gracefully, and returns its exit status and the time taken.
func (p *process) terminate(t testing.TB) (code int, took time.Duration) {
	t.Helper()
	began := time.Now()
	p.signal(t, syscall.SIGTERM)
	select {
	case <-p.done:
	case <-time.After(time.Minute):
		t.Fatalf("process %s has not ended after a minute", p.name)
	}
	return p.cmd.ProcessState.ExitCode(), time.Since(began)
}

func (p *process) freeze(t testing.TB) {
	t.Helper()
	p.signal(t, syscall.SIGSTOP)
	p.awaitFrozen(t)
}

// awaitFrozen waits until the process is frozen.
func (p *process) awaitFrozen(t testing.TB) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
		if err != nil {
			t.Fatal(err)
		}
		if state := stat[bytes.LastIndexByte(stat, ')')+2]; state != 'T' {
			return fmt.Sprintf("process %s is in state %c, want it stopped", p.name, state)
		}
		return ""
	})
}

func (p *process) wake(t testing.TB) {
	t.Helper()
	p.signal(t, syscall.SIGCONT)
}

func (p *process) signal(t testing.TB, s syscall.Signal) {
	t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		t.Fatalf("sending %s to process %s: %v", s, p.name, err)
	}
}

// memory returns the process's peak memory use, in kB.
func (p *process) memory(t testing.TB) int {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}

	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	kb, err := strconv.Atoi(strings.Fields(rest)[0])
	if err != nil {
		t.Fatal(err)
	}
	return kb
}

// fetched returns how many bytes the process's consumer has received from the brokers, by its
// newest statistics.
func (p *process) fetched(t testing.TB) int64 {
	t.Helper()
	lines := strings.Split(p.out.String(), "\n")
	if len(lines) < 2 {
		return 0
	}

	var s struct {
		Bytes int64 `json:"rx_bytes"`
	}
	if err := json.Unmarshal([]byte(lines[len(lines)-2]), &s); err != nil {
		t.Fatal(err)
	}
	return s.Bytes
}

// delayMessages counts the delay messages in the topic.
func delayMessages(all []entry) (n int) {
	for _, e := range all {
		if e.Delayed != 0 {
			n++
		}
	}
	return n
}

func TestKilledProcess_UncommittedMessagesAreRepeated(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 3, 2*time.Second)
	pair := s.locate(t)

	// The first is a single message, which shows the brokers' clock.
	a := s.process(t, spec{Name: "a", KillAfter: 2}, pair)
	s.awaitAssignment(t, "a")
	s.publish(t, 0, 1000)
	a.awaitDeath(t)
	died := time.Now()

	// Until its session expires, the broker may still apply the process's last commit.
	devtest.Until(t, time.Minute, "the group is empty", func() bool { return len(s.assignments(t)) == 0 })
	committed := s.committed(t)
	lost := outage{died, []int32{0, 1, 2}, committed}

	all := s.read(t)
	before := delayMessages(all)
	uncommitted := 0
	at := map[int64]int64{}
	for _, e := range all {
		if e.Delay != 0 {
			at[e.Seq] = e.Offset
		} else if at[e.Seq] >= committed[e.Partition] {
			uncommitted++
		}
	}

	b := s.process(t, spec{Name: "b"}, pair)
	s.awaitDrained(t)
	v := judge(s.read(t), s.delay, lost)
	reportVerdict(t, v)

	if before < 2 || uncommitted < before-1 {
		t.Errorf("got %d delay messages of the killed process, %d of them uncommitted, want a kill before the commit",
			before, uncommitted)
	}
	if v.repeats != uncommitted {
		t.Errorf("got %d repeats, want the %d that were sent and not committed", v.repeats, uncommitted)
	}

	if code, _ := b.terminate(t); code != 0 {
		t.Errorf("got exit status %d, want 0", code)
	}
}

func TestKilledProcess_NewOwnerDoesNotRestartDelay(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 3, sessionTimeout+5*time.Second)
	pair := s.locate(t)

	a := s.process(t, spec{Name: "a"}, pair)
	s.awaitAssignment(t, "a")
	s.publish(t, 0, 300)
	written := time.Now()
	s.awaitPending(t)

	a.kill(t)
	// The successor gets the messages when the session expires, counted from the last heartbeat. If
	// it restarted the delay, they would be this late.
	afterRejoin := time.Since(written) + sessionTimeout - time.Second
	s.process(t, spec{Name: "b"}, pair)
	s.awaitDrained(t)

	v := judge(s.read(t), s.delay)
	reportVerdict(t, v)
	if v.instants != 300 || v.repeats != 0 {
		t.Errorf("got %d messages and %d repeats, want 300 and 0", v.instants, v.repeats)
	}
	if late := v.percentile(100); late >= afterRejoin {
		t.Errorf("got a message that was %s late, want no restart of its delay", late)
	}
}

func TestDelayer_FreezingAProcessDuplicatesOnlyItsInFlightBatch(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 4, time.Second)
	pair := s.locate(t)
	a := s.process(t, spec{Name: "a", FreezeBefore: 30}, pair)
	s.process(t, spec{Name: "b"}, pair)
	partitions := s.awaitAssignment(t, "a", "b")["a"]

	back := s.watchOffsets(t)
	l := startLoad(t, s)
	a.awaitFrozen(t)
	lost := outage{time.Now(), partitions, s.committed(t)}
	s.awaitAssignment(t, "b")
	sleepUntil(t, time.Now().Add(s.delay)) // so that messages become due that it must not send

	a.wake(t)
	s.awaitAssignment(t, "a", "b")
	l.end(t)
	s.awaitDrained(t)
	back()

	v := judge(s.read(t), s.delay, lost)
	reportVerdict(t, v)
	if v.repeats == 0 {
		t.Error("got no repeat, want the batch that was in flight")
	}
}

func TestTerminatedProcess_ItsPartitionsMoveToAnotherProcessImmediately(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 4, 2*time.Second)
	pair := s.locate(t)
	s.process(t, spec{Name: "b"}, pair)
	// A stalled machine slows down one handover, whereas a process that blocks slows down every
	// one.
	eventually(t, time.Minute, func() string { return handOver(t, s, s.process(t, spec{Name: "a"}, pair)) })
}

// handOver terminates a under load, so that process b takes over. It returns "" if that was quick.
func handOver(t *testing.T, s *kafkaFixture, a *process) (slow string) {
	t.Helper()
	partitions := s.awaitAssignment(t, "a", "b")["a"]
	from := s.ends(t)
	l := startLoad(t, s)
	sleepUntil(t, time.Now().Add(s.delay+time.Second))

	code, took := a.terminate(t)
	began := time.Now()
	s.awaitAssignment(t, "b")
	since := time.Since(began)
	t.Logf("the process ended after %s, and %s later the other one had all", took, since)
	if code != 0 {
		t.Errorf("got exit status %d, want 0", code)
	}

	var outages []outage // without one, judge allows no repetition
	switch {
	case took > 5*time.Second:
		slow = fmt.Sprintf("got the exit after %s, want it within seconds", took)
		outages = []outage{{began, partitions, from}} // the process has given up the batch in flight by then
	case since >= sessionTimeout:
		slow = fmt.Sprintf("got the takeover after %s, want no wait for the session's end", since)
	}

	l.end(t)
	s.awaitDrained(t)
	reportVerdict(t, judge(s.readFrom(t, from), s.delay, outages...))
	return slow
}

// The race detector multiplies memory use.
func plainBinary(t *testing.T) string {
	t.Helper()
	info, ok := debug.ReadBuildInfo()
	if ok &&
		!slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool {
			return s.Key == "-race" && s.Value == "true"
		}) {
		executable, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		return executable
	}

	tier.Claim(t, "binary without the race detector")
	path := filepath.Join(t.TempDir(), "delayer.test")
	cmd := exec.CommandContext(t.Context(), "go", "test", "-c", "-race=false", "-o", path,
		"github.com/kafkasync/kafkasync/delayer")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building: %v\n%s", err, out)
	}
	return path
}

// logSize returns the size of the topic's log.
func (f *kafkaFixture) logSize(t *testing.T, dir string) (sum int64) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "data", f.topic+"-*", "*.log"))
	if err != nil {
		t.Fatal(err)
	}

	for _, path := range logs {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		sum += info.Size()
	}
	return sum
}

func TestDelayer_ResendsLargeBacklogInBoundedMemoryWithoutRefetching(t *testing.T) {
	tier.Set(t, tier.Soak)
	const messages, maxKB = 600_000, 150_000_000 / 1024
	server := devtest.Kafka(t)
	s := newKafkaFixture(t, server.Brokers(), 12, 30*time.Second)
	pair := s.locate(t)
	p := s.processOf(t, plainBinary(t), spec{Name: "a", Count: true}, pair)
	s.awaitAssignment(t, "a")

	began := time.Now()
	for first := 0; first < messages; first += 50_000 {
		s.publish(t, first, 50_000)
	}
	t.Logf("the backlog was written in %s", time.Since(began).Round(time.Millisecond))
	s.awaitPending(t)
	if since := time.Since(began); since > s.delay { // on a machine that is busy
		t.Logf("the backlog waits after %s: some of it was sent before", since)
	}

	size := s.logSize(t, server.Dir())
	t.Logf("while all %d MB wait: at most %d kB of memory, %d MB fetched", size>>20, p.memory(t), p.fetched(t)>>20)
	eventually(t, 2*time.Minute, func() string {
		if sum := s.ends(t).sum(); sum < 2*messages {
			return fmt.Sprintf("got %d records, want %d", sum, 2*messages)
		}
		return ""
	})
	caught := time.Since(began)

	s.awaitDrained(t)
	size = s.logSize(t, server.Dir())
	eventually(t, time.Minute, func() string { // until the statistics are up to date
		if n := p.fetched(t); n < size {
			return fmt.Sprintf("got %d bytes fetched, want all %d of the topic", n, size)
		}
		return ""
	})

	t.Logf("%s after the first was written all were re-sent: at most %d kB of memory, %d MB fetched of %d MB",
		caught.Round(time.Millisecond), p.memory(t), p.fetched(t)>>20, size>>20)
	if kb := p.memory(t); kb > maxKB {
		t.Errorf("got %d kB, want at most %d kB", kb, maxKB)
	}
	if n := p.fetched(t); n >= 2*size {
		t.Errorf("got %d bytes fetched, want less than twice the topic's %d", n, size)
	}
}
