package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

// registry holds the pairs of topic and delay that the cluster knows. It is implemented by *raftstate.Node.
type registry interface {
	Pairs() (pairs []kafkasync.Pair, changed <-chan struct{})
	Unnamed() (pairs []kafkasync.Pair, revision uint64)
	Release(ctx context.Context, topic string, delay time.Duration, revision uint64) error
}

// delays runs a delayer for each distinct delay that the cluster knows, even if this node's file does not
// mention it: the delay messages that an older file promised are still sent.
type delays struct {
	registry registry
	open     func(delay time.Duration) (*delayer.Delayer, error)
	log      *slog.Logger

	mu      sync.Mutex
	running map[time.Duration]*runningDelayer
}

// runningDelayer is a delayer with the means to end it.
type runningDelayer struct {
	delayer *delayer.Delayer
	end     context.CancelFunc
	ended   chan struct{}
	// acknowledged has by topic how many lost messages an operator has dealt with. The map is replaced under delays.mu, and never changed.
	acknowledged map[string]uint64
}

// run starts and ends delayers as the pairs change, until ctx ends. It returns when all delayers have ended.
func (d *delays) run(ctx context.Context) {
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
func (d *delays) reconcile(ctx context.Context, pairs []kafkasync.Pair) {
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
func (d *delays) start(ctx context.Context, delay time.Duration) {
	made, err := d.open(delay)
	if err != nil {
		d.log.ErrorContext(ctx, "a delayer cannot be made", "delay", delay.String(), "err", err) // a bug: the settings of the file were accepted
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
func (d *delays) supervise(ctx context.Context, delay time.Duration, made *delayer.Delayer) {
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
			d.log.WarnContext(ctx, "the delayer starts again", "delay", delay.String(), "class", kafkasync.ClassOf(err).String(), "err", err)
		}
		wait.For(ctx, pause)
	}
}

const (
	releaseEvery = 10 * time.Second
	// unnamedFor is how long no node's rules must have named a pair before it is released. By then every run
	// with older rules has ended, and its messages in flight are in Kafka.
	unnamedFor = time.Minute
)

// pairKey identifies a pair.
type pairKey struct {
	topic string
	delay time.Duration
}

// release removes the pairs that no node's rules name any more from the Raft state, once no delay message of
// theirs waits. It runs on every node. Where the node does not lead it fails, and that error is ignored.
func (d *delays) release(ctx context.Context) {
	since := map[pairKey]time.Time{} // since when no rule names the pair and no message of it waits
	tick := time.NewTicker(releaseEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		d.releaseNow(ctx, since, time.Now())
	}
}

func (d *delays) releaseNow(ctx context.Context, since map[pairKey]time.Time, now time.Time) {
	unnamed, revision := d.registry.Unnamed()
	seen := map[pairKey]bool{}
	for _, p := range unnamed {
		key := pairKey{p.Topic, p.Delay}
		seen[key] = true
		// The pair must have been empty at every check since then: a broker may for a moment not know a topic
		// that exists.
		if _, ok := since[key]; !ok || !d.empty(p) {
			since[key] = now
		}
		if now.Sub(since[key]) < unnamedFor {
			continue
		}
		err := d.registry.Release(ctx, p.Topic, p.Delay, revision)
		switch {
		case err == nil:
			d.log.InfoContext(ctx, "a delay is not used any more on a topic, and nothing waits there", "topic", p.Topic, "delay", p.Delay.String())
			return // this release has changed the revision; the other pairs follow at the next tick
		case errors.Is(err, raftstate.ErrChanged), errors.Is(err, raftstate.ErrLeadershipLost), errors.Is(err, raftstate.ErrStopped):
		default:
			d.log.WarnContext(ctx, "an unused delay could not be released; trying again", "topic", p.Topic, "delay", p.Delay.String(), "err", err)
		}
	}
	maps.DeleteFunc(since, func(key pairKey, _ time.Time) bool { return !seen[key] })
}

// empty reports whether it is known that no delay message of the pair waits.
func (d *delays) empty(p kafkasync.Pair) bool {
	d.mu.Lock()
	one := d.running[p.Delay]
	d.mu.Unlock()
	if one == nil {
		return false
	}
	counts, err := one.delayer.Status().Snapshot()
	at := slices.IndexFunc(counts, func(c delayer.Counts) bool { return c.Topic == p.Topic })
	return err == nil && at >= 0 && counts[at].Settled
}

// snapshot is the state of one delayer.
type snapshot struct {
	delay  time.Duration
	counts []delayer.Counts
	err    error

	acknowledged map[string]uint64
}

// snapshots returns the state of each delayer, the shortest delay first.
func (d *delays) snapshots() (found []snapshot) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, delay := range slices.Sorted(maps.Keys(d.running)) {
		one := snapshot{delay: delay, acknowledged: d.running[delay].acknowledged}
		one.counts, one.err = d.running[delay].delayer.Status().Snapshot()
		found = append(found, one)
	}
	return found
}

// status returns the delays as the status shows them.
func (d *delays) status() (all []api.Delay) {
	for _, s := range d.snapshots() {
		for _, c := range s.counts {
			one := api.Delay{
				Topic: c.Topic, DelayMS: s.delay.Milliseconds(), Waiting: c.Waiting, Lost: int64(c.Lost), Trouble: api.TroubleOf(s.err),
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

// metrics returns the delays as the metrics show them.
func (d *delays) metrics() (all []api.Delayed) {
	for _, s := range d.snapshots() {
		for _, c := range s.counts {
			all = append(all, api.Delayed{
				Topic: c.Topic, Delay: s.delay, Resent: c.Resent, Collapsed: c.Collapsed, Lost: c.Lost, Late: c.Late, Waiting: c.Waiting,
			})
		}
	}
	return all
}

// nodeDelays holds the delays as one node reports them.
type nodeDelays struct {
	node   string
	delays []api.Delay
}

// mergeDelays merges the reports of the nodes into one entry for each topic and delay. Waiting and NextDue
// come from the consumer group, so they are the same on every node; the report of the node with the ID first
// is preferred, unless it lacks them. Lost messages are counted by each node for itself, and added up. An
// error may concern a single node, so it names the node.
func mergeDelays(first string, all []nodeDelays) []api.Delay {
	type key struct {
		topic string
		delay int64
	}
	slices.SortStableFunc(all, func(a, b nodeDelays) int {
		return cmp.Compare(rank(a.node == first), rank(b.node == first))
	})
	var merged []api.Delay
	at := map[key]int{}
	for _, of := range all {
		for _, d := range of.delays {
			if d.Error != "" && len(all) > 1 {
				d.Trouble = d.In("node " + of.node + ": ")
			}
			i, known := at[key{d.Topic, d.DelayMS}]
			if !known {
				at[key{d.Topic, d.DelayMS}] = len(merged)
				merged = append(merged, d)
				continue
			}
			m := &merged[i]
			m.Lost, m.Acknowledged = m.Lost+d.Lost, m.Acknowledged+d.Acknowledged
			if m.Waiting < 0 {
				m.Waiting, m.NextDue, m.LateSeconds = d.Waiting, d.NextDue, d.LateSeconds
			}
			m.Trouble = cmp.Or(m.Trouble, d.Trouble) // only the first error is shown; that of another node follows once it is fixed
		}
	}
	return merged
}

func rank(first bool) int {
	if first {
		return 0
	}
	return 1
}
