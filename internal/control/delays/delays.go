// Package delays runs a node's delayers, which send each message a second time after a delay. There
// is one delayer for each delay that is registered in the cluster.
package delays

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Registry holds the pairs of topic and delay that are registered in the cluster. It is implemented
// by *raftstate.Node.
type Registry interface {
	DelayedTopics() (pairs []kafkasync.Pair, changed <-chan struct{})
	UnusedDelayedTopics() (pairs []kafkasync.Pair, revision uint64)
	UnregisterDelayedTopic(ctx context.Context, topic string, delay time.Duration, revision uint64) error
}

// Publishers is what the node's pipelines know about the use of topics.
type Publishers interface {
	// NeededTopics returns the topics of the tables that exist or may return, if those are known.
	NeededTopics() (topics map[string]bool, known bool)
	// ReleaseIfUnusedSince is that of pipeline.DelayedTopicGate.
	ReleaseIfUnusedSince(pair kafkasync.Pair, since time.Time, unregister func() error) (released bool, _ error)
}

// Name keeps delayers out of another installation's consumer groups. It is implemented by
// *installation.Name.
type Name interface {
	Require(ctx context.Context) error
	Guard(ctx context.Context, run func(context.Context) error) error
}

// Runner runs the workers (delayers) that send each message a second time after a delay: one worker
// for each distinct delay in the Raft state. That includes delays that this node's config file does
// not mention, so delay messages scheduled under an older config file are still sent.
type Runner struct {
	name            Name
	registry        Registry
	publishers      Publishers
	open            func(delay time.Duration) (*delayer.Delayer, error)
	unregisterAfter time.Duration
	log             *slog.Logger

	mu      sync.Mutex
	running map[time.Duration]*runningDelayer
}

// New returns a Runner that calls newDelayer to create the worker for each delay.
//
// unregisterAfter is how long a topic's delay must be unused before the Runner removes it from Raft.
// By then, all pipelines with older rules have stopped, and their messages have reached Kafka.
func New(
	name Name, registry Registry, publishers Publishers, newDelayer func(delay time.Duration) (*delayer.Delayer, error),
	unregisterAfter time.Duration, log *slog.Logger,
) *Runner {
	return &Runner{
		name:            name,
		registry:        registry,
		publishers:      publishers,
		open:            newDelayer,
		unregisterAfter: unregisterAfter,
		log:             log,
		running:         map[time.Duration]*runningDelayer{},
	}
}

// Run resends messages after their delays, and unregisters the delays that are no longer
// used, until ctx ends. It returns when all delayers have stopped.
func (r *Runner) Run(ctx context.Context) {
	var releasing sync.WaitGroup
	releasing.Go(func() { r.runUnregisterLoop(ctx) })
	r.runDelayers(ctx)
	releasing.Wait()
}

type runningDelayer struct {
	delayer *delayer.Delayer
	stop    context.CancelFunc
	stopped chan struct{}
	// acknowledged counts, per topic, the lost messages that an operator has handled. The map is
	// replaced under Runner.mu and never modified.
	acknowledged map[string]uint64
}

// runDelayers starts and ends delayers as the delayed topics change, until ctx ends. It returns
// when all delayers have ended.
func (r *Runner) runDelayers(ctx context.Context) {
	defer r.startAndStopDelayers(ctx, nil)
	for ctx.Err() == nil {
		pairs, changed := r.registry.DelayedTopics()
		r.startAndStopDelayers(ctx, pairs)
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// startAndStopDelayers starts the missing delayers for the delayed topics, and stops those that no
// topic needs.
func (r *Runner) startAndStopDelayers(ctx context.Context, pairs []kafkasync.Pair) {
	wanted := map[time.Duration]bool{}
	for _, p := range pairs {
		wanted[p.Delay] = true
	}

	r.mu.Lock()
	var stopping []*runningDelayer
	for delay, entry := range r.running {
		if !wanted[delay] {
			entry.stop()
			stopping = append(stopping, entry)
			delete(r.running, delay)
		}
	}
	for delay := range wanted {
		if r.running[delay] == nil {
			r.startDelayer(ctx, delay)
		}
	}
	r.mu.Unlock()

	for _, entry := range stopping { // wait without holding d.mu, so that Status does not block
		<-entry.stopped
	}
}

// startDelayer starts the goroutine that sends messages a second time after the given
// delay. The caller holds r.mu.
func (r *Runner) startDelayer(ctx context.Context, delay time.Duration) {
	instance, err := r.open(delay)
	if err != nil {
		// This error indicates a bug, because the config was validated.
		r.log.ErrorContext(ctx, "the sender of delay messages (delayer) cannot be created", "delay", delay.String(), "err", err)
		return
	}

	ctx, stop := context.WithCancel(ctx)
	entry := &runningDelayer{delayer: instance, stop: stop, stopped: make(chan struct{})}
	r.running[delay] = entry
	go func() {
		defer close(entry.stopped)
		r.runWithRestarts(ctx, delay, instance)
	}()
}

// runWithRestarts restarts a delayer with backoff until ctx is canceled.
func (r *Runner) runWithRestarts(ctx context.Context, delay time.Duration, instance *delayer.Delayer) {
	attempts := wait.Attempts{}
	for ctx.Err() == nil {
		began := time.Now()
		err := r.name.Guard(ctx, func(ctx context.Context) error {
			if err := r.name.Require(ctx); err != nil {
				return err
			}
			return instance.Run(ctx)
		})
		if ctx.Err() != nil {
			return
		}

		instance.Status().SetError(err)
		pause, isNew := attempts.RecordFailure(err, began)
		if isNew {
			r.log.WarnContext(ctx, "restarting the sender of delay messages (delayer)",
				"delay", delay.String(), "class", kafkasync.ClassOf(err).String(), "err", err)
		}
		wait.For(ctx, pause)
	}
}

// snapshot is the state of one delayer.
type snapshot struct {
	delay  time.Duration
	counts []delayer.Counts
	err    error

	acknowledged map[string]uint64
}

// snapshotDelayers returns the state of each delayer, the shortest delay first.
func (r *Runner) snapshotDelayers() (found []snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, delay := range slices.Sorted(maps.Keys(r.running)) {
		entry := snapshot{delay: delay, acknowledged: r.running[delay].acknowledged}
		entry.counts, entry.err = r.running[delay].delayer.Status().Snapshot()
		found = append(found, entry)
	}
	return found
}

// Status returns the state of each delayed topic for the status API.
func (r *Runner) Status() (all []api.Delay) {
	for _, s := range r.snapshotDelayers() {
		if len(s.counts) == 0 && s.err != nil { // it has never reached its group
			s.counts = r.unknownCounts(s.delay)
		}

		for _, c := range s.counts {
			entry := api.Delay{
				Topic:        c.Topic,
				DelayMS:      s.delay.Milliseconds(),
				Waiting:      c.Waiting,
				Lost:         int64(c.Lost),
				LastError:    api.LastErrorOf(s.err),
				Acknowledged: int64(min(c.Lost, s.acknowledged[c.Topic])),
			}
			if !c.NextDue.IsZero() {
				entry.NextDue = new(c.NextDue.UTC())
				entry.LateSeconds = c.Overdue.Seconds()
			}
			all = append(all, entry)
		}
	}
	return all
}

// unknownCounts returns empty counts for each topic with a delay.
func (r *Runner) unknownCounts(delay time.Duration) (counts []delayer.Counts) {
	pairs, _ := r.registry.DelayedTopics()
	for _, p := range pairs {
		if p.Delay == delay {
			counts = append(counts, delayer.Counts{Topic: p.Topic, Waiting: -1})
		}
	}
	return counts
}

// Metrics returns the delay metrics for each combination of topic and delay.
func (r *Runner) Metrics() (all []api.DelayMetrics) {
	for _, s := range r.snapshotDelayers() {
		for _, c := range s.counts {
			all = append(all, api.DelayMetrics{
				Topic:     c.Topic,
				Delay:     s.delay,
				Resent:    c.Resent,
				Collapsed: c.Collapsed,
				Lost:      c.Lost,
				Late:      c.Late,
				Waiting:   c.Waiting,
			})
		}
	}
	return all
}

// AcknowledgeLostMessages records that an operator knows about the delay messages that this node
// has failed to send so far. It returns how many of these losses had not been acknowledged before.
// It does not reset the loss counts, which are monotonic metrics.
func (r *Runner) AcknowledgeLostMessages() (lost uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, entry := range r.running {
		// The counts are valid even while the delayer reports an error.
		counts, _ := entry.delayer.Status().Snapshot()
		acknowledged := make(map[string]uint64, len(counts))
		for _, c := range counts {
			acknowledged[c.Topic] = c.Lost
			lost += c.Lost - min(c.Lost, entry.acknowledged[c.Topic])
		}
		entry.acknowledged = acknowledged
	}
	return lost
}
