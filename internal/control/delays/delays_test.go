package delays

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

const unusedFor = time.Minute

// memoryRegistry is an in-memory Registry.
type memoryRegistry struct {
	mu       sync.Mutex
	pairs    []kafkasync.Pair
	changed  chan struct{}
	unused   bool // no pair is matched by a rule
	revision uint64
	refuse   error // returned by UnregisterDelayedTopic
}

func (r *memoryRegistry) DelayedTopics() ([]kafkasync.Pair, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pairs, r.changed
}

func (r *memoryRegistry) set(pairs ...kafkasync.Pair) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.pairs = pairs
	r.revision++
	close(r.changed)
	r.changed = make(chan struct{})
}

func (r *memoryRegistry) UnusedDelayedTopics() ([]kafkasync.Pair, uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !r.unused {
		return nil, r.revision
	}
	return r.pairs, r.revision
}

func (r *memoryRegistry) UnregisterDelayedTopic(
	_ context.Context, topic string, delay time.Duration, revision uint64,
) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.refuse != nil {
		return r.refuse
	}
	if revision != r.revision {
		return raftstate.ErrChanged
	}

	for i, p := range r.pairs {
		if p.Topic == topic && p.Delay == delay {
			r.pairs = append(r.pairs[:i:i], r.pairs[i+1:]...)
			r.revision++
			close(r.changed)
			r.changed = make(chan struct{})
			return nil
		}
	}
	return fmt.Errorf("there is no pair %s %s", topic, delay)
}

type publishers struct {
	pipeline.DelayedTopicGate

	needed map[string]bool // nil if unknown
}

func (p *publishers) NeededTopics() (topics map[string]bool, known bool) {
	return p.needed, p.needed != nil
}

// runnerFixture is an in-process Kafka and the delayers of one node.
type runnerFixture struct {
	t        *testing.T
	cfg      kafka.Config
	kafka    *kfake.Cluster
	registry *memoryRegistry
	delays   *Runner
	out      sink.Sink
	seq      int64

	publishers publishers
}

func newRunnerFixture(t *testing.T, options ...kfake.Opt) *runnerFixture {
	t.Helper()
	cluster, err := kfake.NewCluster(append(options, kfake.NumBrokers(1))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	w := &runnerFixture{t: t, kafka: cluster, registry: &memoryRegistry{changed: make(chan struct{})}}
	w.cfg = kafka.Config{
		Brokers: []string{strings.Join(cluster.ListenAddrs(), ",")},
		Topics:  kafka.Topics{Create: true, Partitions: 2},
	}
	log := slog.New(slog.DiscardHandler)
	clock := delayer.NewClock(time.Now)
	open := func(ctx context.Context) (sink.Sink, error) {
		return kafka.Open(ctx, w.cfg, kafka.Options{Appended: clock.ObserveBrokerTime})
	}

	w.out, err = open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.out.Close(); err != nil {
			t.Error(err)
		}
	})

	openDelayer := func(delay time.Duration) (*delayer.Delayer, error) {
		return delayer.New(delayer.Config{
			Name: "test", Delay: delay, Brokers: w.cfg.Brokers, Pairs: w.registry.DelayedTopics,
			Clock: clock, Logger: log, OpenSink: open,
		})
	}
	w.delays = &Runner{
		name:            installation.NewName(installation.NameConfig{}),
		unregisterAfter: unusedFor,
		registry:        w.registry,
		publishers:      &w.publishers,
		log:             log,
		running:         map[time.Duration]*runningDelayer{},
		open:            openDelayer,
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.delays.runDelayers(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return w
}

// pair creates a topic and returns its pair with the delay.
func (f *runnerFixture) pair(topic string, delay time.Duration) kafkasync.Pair {
	f.t.Helper()
	pair, err := sinktest.PrepareDelayedTopic(f.t.Context(), f.out, topic, delay)
	if err != nil {
		f.t.Fatal(err)
	}
	return pair
}

func (f *runnerFixture) publish(topic string, delay time.Duration) {
	f.t.Helper()
	f.seq++
	m := kafkasync.Message{
		Topic: topic, Key: []byte("1"), Value: []byte(`{"id":1}`),
		Op: kafkasync.Updated, Pipeline: "shop", Table: "public.t",
		Seq: f.seq, Committed: time.Now(), Delay: delay,
	}

	if err := f.out.Publish(f.t.Context(), []kafkasync.Message{m}); err != nil {
		f.t.Fatal(err)
	}
}

// awaitStatus waits until a pair has the expected status.
func (f *runnerFixture) awaitStatus(topic string, delay time.Duration, what string, is func(api.Delay) bool) {
	f.t.Helper()
	devtest.Eventually(f.t, 30*time.Second, func() string {
		all := f.delays.Status()
		for _, d := range all {
			if d.Topic == topic && d.DelayMS == delay.Milliseconds() && is(d) {
				return ""
			}
		}
		return fmt.Sprintf("got %+v, want %s with %s: %s", all, topic, delay, what)
	})
}

// awaitOnlyDelayer waits until only the delayer of the given delay is running.
func (f *runnerFixture) awaitOnlyDelayer(delay time.Duration) {
	f.t.Helper()
	devtest.Eventually(f.t, 30*time.Second, func() string {
		if left := f.delays.snapshotDelayers(); len(left) != 1 || left[0].delay != delay {
			return fmt.Sprintf("got %+v, want the delayer of %s alone", left, delay)
		}
		return ""
	})
}

// awaitSettled waits until the pair is known to have no pending messages.
func (f *runnerFixture) awaitSettled(p kafkasync.Pair) {
	f.t.Helper()
	devtest.Eventually(f.t, 30*time.Second, func() string {
		if !f.delays.settledPairs()[topicAndDelay{p.Topic, p.Delay}] {
			return fmt.Sprintf("got %+v, want no pending messages of %+v", f.delays.snapshotDelayers(), p)
		}
		return ""
	})
}

func isDrained(d api.Delay) bool { return d.Waiting == 0 && d.NextDue == nil && d.Error == "" }

func TestRunner_DrainsDelayMessagesAfterDelayIsRemovedFromConfig(t *testing.T) {
	w := newRunnerFixture(t)
	w.registry.set(w.pair("done", time.Second), w.pair("waits", time.Hour))
	w.publish("done", time.Second)
	w.publish("waits", time.Hour)

	w.awaitStatus("done", time.Second, "nothing waits", func(d api.Delay) bool {
		for _, m := range w.delays.Metrics() {
			if m.Topic == "done" && m.Resent == 1 {
				return isDrained(d)
			}
		}
		return false
	})
	w.awaitStatus("waits", time.Hour, "one waits", func(d api.Delay) bool { return d.Waiting == 1 && d.NextDue != nil })

	w.awaitSettled(kafkasync.Pair{Topic: "done", Delay: time.Second})

	since := map[topicAndDelay]time.Time{}
	now := time.Now()
	unregisterAt := func(after time.Duration) []kafkasync.Pair {
		w.delays.unregisterUnusedDelays(t.Context(), since, now.Add(after))
		pairs, _ := w.registry.DelayedTopics()
		return pairs
	}
	if got := unregisterAt(0); len(got) != 2 {
		t.Fatalf("got %d pairs while the rules name both, want 2", len(got))
	}

	w.registry.mu.Lock()
	w.registry.unused = true
	w.registry.mu.Unlock()
	if got := unregisterAt(time.Hour); len(got) != 2 {
		t.Errorf("got %d pairs that have only just become unused, want 2", len(got))
	}

	w.registry.mu.Lock()
	w.registry.refuse = raftstate.ErrChanged
	w.registry.mu.Unlock()
	if got := unregisterAt(2 * time.Hour); len(got) != 2 {
		t.Errorf("got %d pairs after a release that was refused, want 2", len(got))
	}

	w.registry.mu.Lock()
	w.registry.refuse = nil
	w.registry.mu.Unlock()
	if got := unregisterAt(3 * time.Hour); len(got) != 1 || got[0].Topic != "waits" {
		t.Errorf("got %+v, want only the pair with a pending message", got)
	}

	w.awaitStatus("waits", time.Hour, "still seen to", func(d api.Delay) bool { return d.Waiting == 1 })
	w.awaitOnlyDelayer(time.Hour)
}

func TestRunner_StopsDelayMessagesForDeletedTopic(t *testing.T) {
	w := newRunnerFixture(t)
	w.registry.set(kafkasync.Pair{Topic: "gone", Delay: time.Second, ID: "x", Ends: []int64{5}})
	w.registry.unused = true
	w.awaitSettled(kafkasync.Pair{Topic: "gone", Delay: time.Second})

	since := map[topicAndDelay]time.Time{{"gone", time.Second}: time.Now().Add(-time.Hour)}
	w.delays.unregisterUnusedDelays(t.Context(), since, time.Now())
	if pairs, _ := w.registry.DelayedTopics(); len(pairs) != 0 {
		t.Errorf("got %+v, want none", pairs)
	}
}

func TestRunner_UnregistersAllTopicsWithoutTableAtOnce(t *testing.T) {
	t.Parallel()
	w := newRunnerFixture(t)

	var pairs []kafkasync.Pair
	for _, topic := range []string{"dropped", "kept", "renamed"} {
		pairs = append(pairs, kafkasync.Pair{Topic: topic, Delay: time.Second})
	}
	w.registry.set(pairs...)
	w.awaitSettled(pairs[0])

	since := map[topicAndDelay]time.Time{}
	leftAfter := func(d time.Duration) []kafkasync.Pair {
		w.delays.unregisterUnusedDelays(t.Context(), since, time.Now())
		w.delays.unregisterUnusedDelays(t.Context(), since, time.Now().Add(d))
		left, _ := w.registry.DelayedTopics()
		return left
	}

	if got := leftAfter(time.Hour); len(got) != len(pairs) {
		t.Errorf("got %+v while the tables are unknown, want all topics", got)
	}

	w.publishers.needed = map[string]bool{"kept": true}
	if got := leftAfter(time.Hour); len(got) != 1 || got[0].Topic != "kept" {
		t.Errorf("got %+v, want only the topic that has a table", got)
	}
}

func TestRunner_RunsOneDelayerPerRegisteredDelay(t *testing.T) {
	w := newRunnerFixture(t)
	if got := w.delays.Status(); len(got) != 0 {
		t.Fatalf("got %+v before anything is known, want nothing", got)
	}

	entry := w.pair("t", time.Second)
	w.registry.set(entry)
	w.publish("t", time.Second)
	w.awaitStatus("t", time.Second, "re-sent", func(api.Delay) bool {
		all := w.delays.Metrics()
		return len(all) == 1 && all[0].Resent == 1
	})

	w.registry.set(entry, w.pair("t", 2*time.Second))
	w.publish("t", 2*time.Second)
	w.awaitStatus("t", 2*time.Second, "re-sent", func(api.Delay) bool {
		all := w.delays.Metrics()
		return len(all) == 2 && all[1].Resent == 1
	})

	w.registry.set(w.pair("t", 2*time.Second))
	w.awaitOnlyDelayer(2 * time.Second)
}

func TestRunner_AcknowledgingDoesNotResetLossCount(t *testing.T) {
	w := newRunnerFixture(t)
	pair := w.pair("t", time.Hour)
	w.publish("t", time.Hour)
	for partition := range int32(2) {
		if err := w.kafka.DeleteRecords("t", partition, -1); err != nil {
			t.Fatal(err)
		}
	}

	w.registry.set(pair)
	w.awaitStatus("t", time.Hour, "a lost message", func(d api.Delay) bool {
		return d.Lost == 1 && d.Acknowledged == 0
	})

	first, second := w.delays.AcknowledgeLostMessages(), w.delays.AcknowledgeLostMessages()
	if first != 1 || second != 0 {
		t.Errorf("got %d and then %d losses acknowledged, want 1 and 0", first, second)
	}
	if got := w.delays.Status(); len(got) != 1 || got[0].Lost != 1 || got[0].Acknowledged != 1 {
		t.Errorf("got %+v, want the loss still counted, and acknowledged", got)
	}
}

func TestStatus_ShowsFixForRefusedSessionTimeout(t *testing.T) {
	t.Parallel()
	w := newRunnerFixture(t, kfake.GroupMinSessionTimeout(30*time.Second))

	w.registry.set(w.pair("products", time.Second))

	w.awaitStatus("products", time.Second, "the fix", func(d api.Delay) bool {
		return strings.Contains(d.AsFault().Fix, "session.timeout.ms")
	})
}

func TestStatus_ShowsErrorOfDelayerThatHasNeverReachedItsGroup(t *testing.T) {
	t.Parallel()
	w := newRunnerFixture(t)
	w.kafka.ControlKey(kmsg.FindCoordinator.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		w.kafka.KeepControl()
		response := r.ResponseKind().(*kmsg.FindCoordinatorResponse)
		response.ErrorCode = kerr.GroupAuthorizationFailed.Code
		return response, nil, true
	})

	w.registry.set(w.pair("products", time.Second))

	w.awaitStatus("products", time.Second, "the fix", func(d api.Delay) bool {
		return strings.Contains(d.AsFault().Fix, "--group test-delayer-")
	})
}
