package status

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const (
	consumersEvery   = 10 * time.Second
	consumersTimeout = 10 * time.Second
	// consumersFactor bounds the load on a Kafka with very many groups: the pause is as many times as long as the asking.
	consumersFactor   = 10
	consumersMaxPause = time.Minute // the numbers are no older than that
)

// consumers asks Kafka how far the consumers of the published topics are. Only the leader does.
type consumers struct {
	leads  func() bool
	topics func() map[string]bool // the topics to which tables are published
	ask    func(ctx context.Context, topics map[string]bool) ([]kafka.Group, error)
	pause  func() // releases what ask keeps between two questions
	log    *slog.Logger

	found atomic.Pointer[[]api.Consumer] // nil while nothing is known
	seen  map[string]groupSeen           // by group; only run uses it
	read  atomic.Pointer[readByAll]      // nil while nothing is known
}

// groupSeen is the state of a group when it was last looked at.
type groupSeen struct {
	behind  int64
	at      time.Time
	waiting map[position]time.Time // the partitions in which messages are left, and since when the group is at that offset
}

// position is where a group is in a partition.
type position struct {
	topic     string
	partition int32
	offset    int64
}

// run asks until ctx ends.
func (c *consumers) run(ctx context.Context) {
	next, failed := time.Now(), wait.News{}
	defer c.pause()
	for {
		switch began := time.Now(); {
		case !c.leads():
			c.pause()
			c.found.Store(nil)
			c.read.Store(nil)
			c.seen, next = nil, began
		case !began.Before(next):
			if err := c.inspect(ctx); failed.Is(err) && ctx.Err() == nil {
				c.log.InfoContext(ctx, "the consumer groups of the topics cannot be listed, so the status omits them", "err", err)
			}
			next = time.Now().Add(min(consumersMaxPause, max(consumersEvery, consumersFactor*time.Since(began))))
		}
		if !wait.For(ctx, wait.Aligned(time.Second)) {
			return
		}
	}
}

// inspect asks once. After an error nothing is known: old numbers would look like a consumer that stands still.
func (c *consumers) inspect(ctx context.Context) error {
	topics := c.topics()
	if len(topics) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, consumersTimeout)
	defer cancel()
	asked := time.Now()
	groups, err := c.ask(ctx, topics)
	if err != nil {
		c.found.Store(nil)
		return err
	}
	var before readByAll
	if known := c.read.Load(); known != nil {
		before = *known
	}
	c.read.Store(new(before.update(groups, asked)))
	c.update(groups, time.Now())
	return nil
}

// update compares the groups with what was seen before.
func (c *consumers) update(groups []kafka.Group, now time.Time) {
	all, seen := make([]api.Consumer, 0, len(groups)), make(map[string]groupSeen, len(groups))
	for _, g := range groups {
		one, state := api.Consumer{Group: g.Name, Running: g.Running}, groupSeen{at: now, waiting: map[position]time.Time{}}
		before, known := c.seen[g.Name]
		for _, t := range g.Topics {
			one.Topics = append(one.Topics, api.ConsumerTopic{Topic: t.Topic, Behind: t.Behind})
			one.Behind += t.Behind
			// Each partition counts by itself: a message that always fails holds up one, while the others go on.
			for p, next := range t.Next {
				if at := (position{t.Topic, p, next}); next < t.Ends[p] {
					state.waiting[at] = cmp.Or(before.waiting[at], now)
					one.IdleSeconds = max(one.IdleSeconds, now.Sub(state.waiting[at]).Seconds())
				}
			}
		}
		state.behind = one.Behind
		if known && one.Behind > 0 {
			one.CatchUpSeconds = timeLeft(before.behind, one.Behind, now.Sub(before.at).Seconds())
		}
		all, seen[g.Name] = append(all, one), state
	}
	c.seen = seen
	c.found.Store(&all)
}

// readAll returns until when every consumer of a topic has read what was published to it; zero if that is not known.
func (c *consumers) readAll(topic string) time.Time {
	if known := c.read.Load(); known != nil {
		return (*known)[topic].read
	}
	return time.Time{}
}

// status returns the consumers; nil while they are not known, and an empty list if there are none.
func (c *consumers) status() []api.Consumer {
	if found := c.found.Load(); found != nil {
		return *found
	}
	return nil
}

// newConsumers returns the consumers of the topics to which the covered tables are published. The delayers are left
// out: their groups are always behind by their delay.
func newConsumers(r *Collector) *consumers {
	return &consumers{
		leads: r.Leads, pause: func() { r.Groups.Close() }, log: r.Logger,
		topics: func() map[string]bool {
			covered, topics := cluster.CoveredBy(r.Peers.Status().Pipelines), map[string]bool{}
			for _, m := range r.Pipelines {
				found, _ := m.Topics(covered[m.Name]) // the pipeline itself fails if a table has no topic
				for _, t := range found {
					topics[t.Name] = true
				}
			}
			return topics
		},
		ask: func(ctx context.Context, topics map[string]bool) ([]kafka.Group, error) {
			return r.Groups.Find(ctx, topics, func(group string) bool { return strings.HasPrefix(group, r.Name+"-delayer-") })
		},
	}
}

// readByAll knows how far all consumers of a topic have read together. Their offsets tell that for one set of ends at a time: the next one is
// noted once every consumer is past the last.
type readByAll map[string]topicMark

type topicMark struct {
	ends  map[int32]int64 // by partition
	asked time.Time       // everything that was published before lies before the ends
	read  time.Time       // every consumer has read everything that was published before; zero: not known
}

// update returns what is known after another look, which began at asked. It changes nothing.
func (r readByAll) update(groups []kafka.Group, asked time.Time) readByAll {
	next := readByAll{}
	for _, g := range groups {
		for _, t := range g.Topics {
			if _, seen := next[t.Topic]; !seen {
				next[t.Topic] = topicMark{ends: t.Ends, asked: asked, read: r[t.Topic].asked}
			}
			for partition, end := range r[t.Topic].ends {
				if t.Next[partition] < end {
					next[t.Topic] = r[t.Topic]
				}
			}
		}
	}
	return next
}
