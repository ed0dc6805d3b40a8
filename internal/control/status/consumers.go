package status

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const (
	consumersEvery   = 10 * time.Second
	consumersTimeout = 10 * time.Second
	// pollPauseFactor limits the load on a Kafka cluster with many consumer groups: the pause
	// between two polls is this many times the duration of the last poll.
	pollPauseFactor   = 10
	consumersMaxPause = time.Minute // bounds the staleness of the lag
)

// consumerMonitor polls Kafka for the lag of the published topics' consumers. Only the leader
// polls.
type consumerMonitor struct {
	leads    func() bool
	topics   func() map[string]bool // the topics to which tables are published
	ask      func(ctx context.Context, topics map[string]bool) (kafka.GroupListing, error)
	release  func()              // drops what ask and remember keep between polls
	onGroups func([]kafka.Group) // may be nil
	remember func(context.Context, groupPoll) (unwatched, error)
	log      *slog.Logger

	found atomic.Pointer[[]api.Consumer]   // nil while nothing is known
	seen  map[string]groupSnapshot         // by group; only run uses it
	read  atomic.Pointer[consumerProgress] // nil while nothing is known

	last      []kafka.Group                          // as last seen; only run uses it
	unchecked atomic.Pointer[api.UncheckedConsumers] // nil if the last poll has missed nothing
}

// groupSnapshot is the state of a group at the last poll.
type groupSnapshot struct {
	lag int64
	at  time.Time
	// for each lagging partition: the group's committed offset, and when a poll first saw it
	waiting map[partitionOffset]time.Time
}

// partitionOffset is a group's offset in a partition.
type partitionOffset struct {
	topic     string
	partition int32
	offset    int64
}

// run polls until ctx ends.
func (c *consumerMonitor) run(ctx context.Context) {
	next := time.Now()
	failed := wait.ErrorDeduper{}
	defer c.release()

	for {
		switch began := time.Now(); {
		case !c.leads():
			c.release()
			c.found.Store(nil)
			c.read.Store(nil)
			c.unchecked.Store(nil)
			c.seen = nil
			c.last = nil
			next = began
		case !began.Before(next):
			if err := c.pollOnce(ctx); failed.IsNewError(err) && ctx.Err() == nil {
				c.log.InfoContext(ctx, "the consumer groups of the topics cannot be checked, so the status may omit them", "err", err)
			}
			next = time.Now().Add(min(consumersMaxPause, max(consumersEvery, pollPauseFactor*time.Since(began))))
		}

		if !wait.For(ctx, wait.ClockAlignedPause(time.Second)) {
			return
		}
	}
}

// pollOnce fetches the consumer groups' offsets from Kafka, and updates each group's lag. If the
// request fails, it discards the previous lag figures, because unchanging figures would look like a
// stalled consumer.
func (c *consumerMonitor) pollOnce(ctx context.Context) error {
	topics := c.topics()
	if len(topics) == 0 {
		return nil
	}

	asking, cancel := context.WithTimeout(ctx, consumersTimeout)
	defer cancel()
	asked := time.Now()
	listing, err := c.ask(asking, topics)
	if err != nil {
		c.found.Store(nil)
		c.noteUnchecked(&kafka.GroupListing{Err: err}, unwatched{}, asked)
		return err
	}

	isAnswered := func(g kafka.Group) bool { return !slices.Contains(listing.Unanswered, g.Name) }
	c.last = slices.Concat(listing.Groups, slicesx.WithoutFunc(c.last, isAnswered))
	if c.onGroups != nil {
		c.onGroups(c.last)
	}

	if listing.IsComplete() { // otherwise the slowest consumer may be absent
		before := cmp.Or(c.read.Load(), &consumerProgress{})
		c.read.Store(new(before.update(listing.Groups, asked)))
	}
	c.update(listing.Groups, time.Now())

	left, err := c.remember(ctx, groupPoll{GroupListing: listing, topics: topics})
	c.noteUnchecked(&listing, left, asked)
	return cmp.Or(err, listing.Err)
}

// noteUnchecked publishes what a poll has missed.
func (c *consumerMonitor) noteUnchecked(listing *kafka.GroupListing, left unwatched, polled time.Time) {
	if listing.IsComplete() && len(left.denied) == 0 && left.unremembered == 0 {
		c.unchecked.Store(nil)
		return
	}

	unchecked := &api.UncheckedConsumers{
		Groups:       listing.Uninspected + len(listing.Unanswered),
		Denied:       left.denied,
		Unremembered: left.unremembered,
	}
	if listing.Err != nil {
		unchecked.Error = listing.Err.Error()
	}
	if !listing.IsComplete() {
		before := cmp.Or(c.unchecked.Load(), &api.UncheckedConsumers{})
		unchecked.Since = cmp.Or(before.Since, polled.UTC().Truncate(time.Millisecond))
	}
	c.unchecked.Store(unchecked)
}

// update recomputes each group's lag, idle time and catch-up estimate by comparing this poll with
// the previous poll.
func (c *consumerMonitor) update(groups []kafka.Group, now time.Time) {
	all := make([]api.Consumer, 0, len(groups))
	seen := make(map[string]groupSnapshot, len(groups))
	for _, g := range groups {
		one := api.Consumer{Group: g.Name, Running: g.Running}
		state := groupSnapshot{at: now, waiting: map[partitionOffset]time.Time{}}
		before, known := c.seen[g.Name]

		for _, t := range g.Topics {
			one.Topics = append(one.Topics, api.ConsumerTopic{Topic: t.Topic, Lag: t.Behind})
			one.Lag += t.Behind
			// Track each partition separately: a poison message blocks one partition while the
			// others advance.
			for p, next := range t.Next {
				if at := (partitionOffset{t.Topic, p, next}); next < t.Ends[p] {
					state.waiting[at] = cmp.Or(before.waiting[at], now)
					one.IdleSeconds = max(one.IdleSeconds, now.Sub(state.waiting[at]).Seconds())
				}
			}
		}

		state.lag = one.Lag
		if known && one.Lag > 0 {
			one.CatchUpSeconds = secondsToClearBacklog(before.lag, one.Lag, now.Sub(before.at).Seconds())
		}
		all = append(all, one)
		seen[g.Name] = state
	}

	c.seen = seen
	c.found.Store(&all)
}

// consumedUpTo returns a time t such that every consumer of the topic has read all messages
// published before t. It returns the zero time if that is unknown.
func (c *consumerMonitor) consumedUpTo(topic string) time.Time {
	if known := c.read.Load(); known != nil {
		return (*known)[topic].read
	}
	return time.Time{}
}

// status returns the consumers; nil while they are not known, and an empty list if there are none.
func (c *consumerMonitor) status() []api.Consumer {
	if found := c.found.Load(); found != nil {
		return *found
	}
	return nil
}

// newConsumerMonitor returns a monitor for the consumer groups of the captured tables' topics. It
// leaves out kafkasync's own groups for delay messages, which always lag by their delay.
func newConsumerMonitor(r *Collector) *consumerMonitor {
	return &consumerMonitor{
		leads:    r.IsLeader,
		release:  r.releaseGroups,
		onGroups: r.OnGroups,
		log:      r.Logger,
		remember: r.updateRoster,
		topics: func() map[string]bool {
			covered := cluster.CapturedTables(r.Peers.Status().Pipelines)
			topics := map[string]bool{}
			for _, m := range r.Pipelines {
				// Ignore the error for a table without a topic: the pipeline already reports it.
				found, _ := m.Router.Topics(covered[m.Name])
				for _, t := range found {
					topics[t.Name] = true
				}
			}
			return topics
		},
		ask: r.findGroups,
	}
}

// releaseGroups ends a term as the leader. Offsets from this term must not be compared with those
// of a later one, because the consumers read on in between.
func (c *Collector) releaseGroups() {
	c.Groups.Close()
	if c.Roster != nil {
		c.Roster.seen = nil
	}
}

func (c *Collector) findGroups(ctx context.Context, topics map[string]bool) (kafka.GroupListing, error) {
	q := kafka.GroupQuery{
		Topics: topics,
		Skip:   func(group string) bool { return strings.HasPrefix(group, c.Name+"-delayer-") },
	}
	if c.Roster != nil {
		q.Expected = c.Roster.names()
	}
	return c.Groups.Find(ctx, q)
}

// updateRoster gives the roster the result of a poll, with the backfills of all pipelines.
func (c *Collector) updateRoster(ctx context.Context, poll groupPoll) (unwatched, error) {
	if c.Roster == nil {
		return unwatched{}, nil
	}

	for _, p := range c.Peers.Status().Pipelines {
		poll.backfills = append(poll.backfills, c.backfillsOf(p))
	}
	return c.Roster.update(ctx, &poll)
}

// ExpiredConsumers returns the groups that have lost offsets or unread messages, sorted by name.
func (c *Collector) ExpiredConsumers() []api.ExpiredConsumer {
	if c.Roster == nil {
		return nil
	}
	return c.Roster.expired()
}

// consumerProgress tracks, by topic, how far all consumers have read. It records the topic's end
// offsets, waits until every consumer has passed them, and then records new ones.
type consumerProgress map[string]topicProgress

type topicProgress struct {
	ends  map[int32]int64 // by partition
	asked time.Time       // every message published before this time is below ends
	// every consumer has read all messages published before this time; zero if unknown
	read time.Time
}

// update returns the consumers' progress after a poll of their offsets. pollStart is when that poll
// began. The receiver is not modified.
func (p consumerProgress) update(groups []kafka.Group, pollStart time.Time) consumerProgress {
	next := consumerProgress{}
	for _, g := range groups {
		for _, t := range g.Topics {
			if _, seen := next[t.Topic]; !seen {
				next[t.Topic] = topicProgress{ends: t.Ends, asked: pollStart, read: p[t.Topic].asked}
			}
			for partition, end := range p[t.Topic].ends {
				if t.Next[partition] < end {
					next[t.Topic] = p[t.Topic]
				}
			}
		}
	}
	return next
}
