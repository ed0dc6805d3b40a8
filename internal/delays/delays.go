// Package delays runs the delayers of a node: one for each delay that the cluster knows.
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
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// Registry holds the pairs of topic and delay that the cluster knows. It is implemented by *raftstate.Node.
type Registry interface {
	Pairs() (pairs []kafkasync.Pair, changed <-chan struct{})
	Unnamed() (pairs []kafkasync.Pair, revision uint64)
	Release(ctx context.Context, topic string, delay time.Duration, revision uint64) error
}

// Runner runs a delayer for each distinct delay that the cluster knows, even if this node's file does not
// mention it: the delay messages that an older file promised are still sent.
type Runner struct {
	registry     Registry
	open         func(delay time.Duration) (*delayer.Delayer, error)
	releaseAfter time.Duration
	log          *slog.Logger

	mu      sync.Mutex
	running map[time.Duration]*runningDelayer
}

// New returns a runner that creates its delayers with open. A pair of topic and delay is released once no node's rules have
// named it for releaseAfter: by then every run with older rules has ended, and its messages in flight are in Kafka.
func New(registry Registry, open func(delay time.Duration) (*delayer.Delayer, error), releaseAfter time.Duration, log *slog.Logger) *Runner {
	return &Runner{registry: registry, open: open, releaseAfter: releaseAfter, log: log, running: map[time.Duration]*runningDelayer{}}
}

// Run runs the delayers and releases unused delays until ctx ends. It returns when all delayers have ended.
func (d *Runner) Run(ctx context.Context) {
	var releasing sync.WaitGroup
	releasing.Go(func() { d.release(ctx) })
	d.runDelayers(ctx)
	releasing.Wait()
}

// runningDelayer is a delayer with the means to end it.
type runningDelayer struct {
	delayer *delayer.Delayer
	end     context.CancelFunc
	ended   chan struct{}
	// acknowledged has by topic how many lost messages an operator has dealt with. The map is replaced under delays.mu, and never changed.
	acknowledged map[string]uint64
}

// runDelayers starts and ends delayers as the pairs change, until ctx ends. It returns when all delayers have ended.
func (d *Runner) runDelayers(ctx context.Context) {
	defer d.reconcile(ctx, nil)
	for ctx.Err() == nil {
		pairs, changed := d.registry.Pairs()
		d.reconcile(ctx, pairs)
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// reconcile starts the delayers that the pairs need and that do not run, and ends those that no pair needs.
func (d *Runner) reconcile(ctx context.Context, pairs []kafkasync.Pair) {
	wanted := map[time.Duration]bool{}
	for _, p := range pairs {
		wanted[p.Delay] = true
	}
	d.mu.Lock()
	var ending []*runningDelayer
	for delay, one := range d.running {
		if !wanted[delay] {
			one.end()
			ending = append(ending, one)
			delete(d.running, delay)
		}
	}
	for delay := range wanted {
		if d.running[delay] == nil {
			d.start(ctx, delay)
		}
	}
	d.mu.Unlock()
	for _, one := range ending { // without the lock, which status needs meanwhile
		<-one.ended
	}
}

// start runs a delayer. The caller holds d.mu.
func (d *Runner) start(ctx context.Context, delay time.Duration) {
	made, err := d.open(delay)
	if err != nil {
		d.log.ErrorContext(ctx, "the sender of delay messages (delayer) "+
			"cannot be created", "delay", delay.String(), "err", err) // a bug: the settings of the file were accepted
		return
	}
	ctx, end := context.WithCancel(ctx)
	one := &runningDelayer{delayer: made, end: end, ended: make(chan struct{})}
	d.running[delay] = one
	go func() {
		defer close(one.ended)
		d.supervise(ctx, delay, made)
	}()
}

// supervise runs a delayer again and again until ctx ends, as supervisor does with a pipeline.
func (d *Runner) supervise(ctx context.Context, delay time.Duration, made *delayer.Delayer) {
	attempts := wait.Attempts{}
	for ctx.Err() == nil {
		began := time.Now()
		err := made.Run(ctx)
		if ctx.Err() != nil {
			return
		}
		made.Status().SetError(err)
		pause, news := attempts.Failed(err, began)
		if news {
			d.log.WarnContext(ctx, "restarting the sender of delay "+
				"messages (delayer)", "delay", delay.String(), "class", kafkasync.ClassOf(err).String(), "err", err)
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

// snapshots returns the state of each delayer, the shortest delay first.
func (d *Runner) snapshots() (found []snapshot) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, delay := range slices.Sorted(maps.Keys(d.running)) {
		one := snapshot{delay: delay, acknowledged: d.running[delay].acknowledged}
		one.counts, one.err = d.running[delay].delayer.Status().Snapshot()
		found = append(found, one)
	}
	return found
}

// Status returns the delays as the status shows them.
func (d *Runner) Status() (all []api.Delay) {
	for _, s := range d.snapshots() {
		for _, c := range s.counts {
			one := api.Delay{
				Topic: c.Topic, DelayMS: s.delay.Milliseconds(), Waiting: c.Waiting, Lost: int64(c.Lost), LastError: api.LastErrorOf(s.err),
				Acknowledged: int64(min(c.Lost, s.acknowledged[c.Topic])),
			}
			if !c.NextDue.IsZero() {
				due := c.NextDue.UTC()
				one.NextDue, one.LateSeconds = &due, c.Overdue.Seconds()
			}
			all = append(all, one)
		}
	}
	return all
}

// Metrics returns the delays as the metrics show them.
func (d *Runner) Metrics() (all []api.Delayed) {
	for _, s := range d.snapshots() {
		for _, c := range s.counts {
			all = append(all, api.Delayed{
				Topic: c.Topic, Delay: s.delay, Resent: c.Resent, Collapsed: c.Collapsed, Lost: c.Lost, Late: c.Late, Waiting: c.Waiting,
			})
		}
	}
	return all
}

// Acknowledge notes how many messages the delayers have lost so far, and returns how many of them were not noted yet. The counts themselves
// stay, because they are metrics that only grow.
func (d *Runner) Acknowledge() (lost uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, one := range d.running {
		counts, _ := one.delayer.Status().Snapshot() // the error is why the delayer waits; its counts hold all the same
		noted := make(map[string]uint64, len(counts))
		for _, c := range counts {
			noted[c.Topic] = c.Lost
			lost += c.Lost - min(c.Lost, one.acknowledged[c.Topic])
		}
		one.acknowledged = noted
	}
	return lost
}
