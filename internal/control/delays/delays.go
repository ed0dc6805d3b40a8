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

// Runner runs the workers (delayers) that send each message a second time after a delay: one worker
// for each distinct delay in the Raft state. That includes delays that this node's config file does
// not mention, so delay messages scheduled under an older config file are still sent.
type Runner struct {
	registry        Registry
	open            func(delay time.Duration) (*delayer.Delayer, error)
	unregisterAfter time.Duration
	log             *slog.Logger

	mu      sync.Mutex
	running map[time.Duration]*runningDelayer
}

// New returns a Runner that calls newDelayer to create the worker for each delay.
//
// unregisterAfter is how long a topic's delay must be absent from every node's table rules before
// the Runner removes it from Raft. By then, all pipelines with the older rules have stopped, and
// their messages have reached Kafka.
func New(
	registry Registry, newDelayer func(delay time.Duration) (*delayer.Delayer, error), unregisterAfter time.Duration, log *slog.Logger,
) *Runner {
	return &Runner{
		registry:        registry,
		open:            newDelayer,
		unregisterAfter: unregisterAfter,
		log:             log,
		running:         map[time.Duration]*runningDelayer{},
	}
}

// Run resends messages after their delays, and unregisters the delays that are no longer
// configured, until ctx ends. It returns when all delayers have stopped.
func (d *Runner) Run(ctx context.Context) {
	var releasing sync.WaitGroup
	releasing.Go(func() { d.runUnregisterLoop(ctx) })
	d.runDelayers(ctx)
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
func (d *Runner) runDelayers(ctx context.Context) {
	defer d.startAndStopDelayers(ctx, nil)
	for ctx.Err() == nil {
		pairs, changed := d.registry.DelayedTopics()
		d.startAndStopDelayers(ctx, pairs)
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// startAndStopDelayers starts the missing delayers for the delayed topics, and stops those that no
// topic needs.
func (d *Runner) startAndStopDelayers(ctx context.Context, pairs []kafkasync.Pair) {
	wanted := map[time.Duration]bool{}
	for _, p := range pairs {
		wanted[p.Delay] = true
	}

	d.mu.Lock()
	var stopping []*runningDelayer
	for delay, entry := range d.running {
		if !wanted[delay] {
			entry.stop()
			stopping = append(stopping, entry)
			delete(d.running, delay)
		}
	}
	for delay := range wanted {
		if d.running[delay] == nil {
			d.startDelayer(ctx, delay)
		}
	}
	d.mu.Unlock()

	for _, entry := range stopping { // wait without holding d.mu, so that Status does not block
		<-entry.stopped
	}
}

// startDelayer starts the goroutine that sends messages a second time after the given
// delay. The caller holds d.mu.
func (d *Runner) startDelayer(ctx context.Context, delay time.Duration) {
	instance, err := d.open(delay)
	if err != nil {
		// This error indicates a bug, because the config was validated.
		d.log.ErrorContext(ctx, "the sender of delay messages (delayer) cannot be created", "delay", delay.String(), "err", err)
		return
	}

	ctx, stop := context.WithCancel(ctx)
	entry := &runningDelayer{delayer: instance, stop: stop, stopped: make(chan struct{})}
	d.running[delay] = entry
	go func() {
		defer close(entry.stopped)
		d.runWithRestarts(ctx, delay, instance)
	}()
}

// runWithRestarts restarts a delayer with backoff until ctx is canceled.
func (d *Runner) runWithRestarts(ctx context.Context, delay time.Duration, instance *delayer.Delayer) {
	attempts := wait.Attempts{}
	for ctx.Err() == nil {
		began := time.Now()
		err := instance.Run(ctx)
		if ctx.Err() != nil {
			return
		}

		instance.Status().SetError(err)
		pause, isNew := attempts.RecordFailure(err, began)
		if isNew {
			d.log.WarnContext(ctx, "restarting the sender of delay messages (delayer)",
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
func (d *Runner) snapshotDelayers() (found []snapshot) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, delay := range slices.Sorted(maps.Keys(d.running)) {
		entry := snapshot{delay: delay, acknowledged: d.running[delay].acknowledged}
		entry.counts, entry.err = d.running[delay].delayer.Status().Snapshot()
		found = append(found, entry)
	}
	return found
}

// Status returns the state of each delayed topic for the status API.
func (d *Runner) Status() (all []api.Delay) {
	for _, s := range d.snapshotDelayers() {
		if len(s.counts) == 0 && s.err != nil { // it has never reached its group
			s.counts = d.unknownCounts(s.delay)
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
func (d *Runner) unknownCounts(delay time.Duration) (counts []delayer.Counts) {
	pairs, _ := d.registry.DelayedTopics()
	for _, p := range pairs {
		if p.Delay == delay {
			counts = append(counts, delayer.Counts{Topic: p.Topic, Waiting: -1})
		}
	}
	return counts
}

// Metrics returns the delay metrics for each combination of topic and delay.
func (d *Runner) Metrics() (all []api.DelayMetrics) {
	for _, s := range d.snapshotDelayers() {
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
func (d *Runner) AcknowledgeLostMessages() (lost uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, entry := range d.running {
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
