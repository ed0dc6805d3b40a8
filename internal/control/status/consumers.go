package status

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// pollPauseFactor limits the load on a Kafka cluster with many consumer groups: the pause between
// two polls is this many times the duration of the last poll.
const pollPauseFactor = 10

// consumerMonitor polls Kafka for the lag of the published topics' consumers. Only the leader
// polls.
type consumerMonitor struct {
	leads    func() bool
	topics   func() map[string]bool // the topics to which tables are published
	vacant   func() map[string]bool // see roster.Poll.Vacant
	ask      func(context.Context, kafka.GroupQuery) (kafka.GroupListing, error)
	release  func()              // drops what ask and remember keep between polls
	onGroups func([]kafka.Group) // may be nil
	remember func(context.Context, roster.Poll) (roster.Unwatched, error)
	log      *slog.Logger
	roster   *roster.Roster // may be nil

	lastingProblems func() map[string]time.Time // see Journal; may be nil

	found atomic.Pointer[[]api.Consumer]  // nil while nothing is known
	seen  map[string]groupSnapshot        // by group; only run uses it
	read  atomic.Pointer[roster.Progress] // nil while nothing is known

	shareTopics atomic.Pointer[map[string]bool] // of share groups; nil before the first poll

	lags      lagMeter // only run uses these three
	letters   letterMonitor
	lagErrors wait.ErrorDeduper

	last       []kafka.Group                          // as last seen; only run uses it
	memberless memberlessCommits                      // likewise
	unchecked  atomic.Pointer[api.UncheckedConsumers] // nil if the last poll has missed nothing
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
			c.memberless = nil
			c.lags = lagMeter{reader: c.lags.reader}
			c.letters.follow(nil)
			next = began
		case !began.Before(next):
			if err := c.pollOnce(ctx); failed.IsNewError(err) && ctx.Err() == nil {
				c.log.InfoContext(ctx, "the consumer groups of the topics cannot be checked, so the status may omit them", "err", err)
			}
			next = time.Now().Add(min(roster.MaxPollPause, max(roster.PollEvery, pollPauseFactor*time.Since(began))))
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
	published, vacant := c.topics(), c.vacant()
	topics := maps.Clone(vacant)
	maps.Copy(topics, published)
	if len(topics) == 0 {
		return nil
	}

	asking, cancel := context.WithTimeout(ctx, roster.PollTimeout)
	defer cancel()
	asked := time.Now()
	listing, err := c.ask(asking, kafka.GroupQuery{Topics: topics, MayBeLeft: vacant})
	if err != nil {
		c.found.Store(nil)
		c.noteUnchecked(&kafka.GroupListing{Err: err}, roster.Unwatched{}, asked)
		return err
	}

	c.shareTopics.Store(&listing.ShareTopics)
	c.memberless = c.memberless.markRunning(listing.Groups, time.Now())

	shown := withoutLeftTopics(&listing, published)
	isAnswered := func(g kafka.Group) bool { return !slices.Contains(listing.Unanswered, g.Name) }
	c.last = slices.Concat(shown, slicesx.WithoutFunc(c.last, isAnswered))
	if c.onGroups != nil {
		c.onGroups(c.last)
	}

	if listing.IsComplete() { // otherwise the slowest consumer may be absent
		before := cmp.Or(c.read.Load(), &roster.Progress{})
		c.read.Store(new(before.Update(shown, asked)))
	}

	polled := time.Now()
	left, err := c.remember(ctx, roster.Poll{GroupListing: listing, Published: topics, Vacant: vacant})
	c.readTopics(ctx)
	c.update(shown, polled)
	c.noteUnchecked(&listing, left, asked)
	return cmp.Or(err, listing.Err)
}

// withoutLeftTopics keeps an unpublished topic only for the groups that are still trying to read it.
// A consumer that has left the topic before its table was dropped never reads the truncate.
func withoutLeftTopics(listing *kafka.GroupListing, published map[string]bool) (kept []kafka.Group) {
	for _, g := range listing.Groups {
		isLeft := func(t kafka.GroupTopic) bool { return !published[t.Topic] && !listing.Assigned[g.Name][t.Topic] }
		if slices.ContainsFunc(g.Topics, isLeft) {
			if g.Topics = slicesx.WithoutFunc(g.Topics, isLeft); len(g.Topics) == 0 {
				continue
			}
		}
		kept = append(kept, g)
	}
	return kept
}

// noteUnchecked publishes what a poll has missed.
func (c *consumerMonitor) noteUnchecked(listing *kafka.GroupListing, left roster.Unwatched, polled time.Time) {
	if listing.IsComplete() && len(left.Denied) == 0 && left.Unremembered == 0 {
		c.unchecked.Store(nil)
		return
	}

	unchecked := &api.UncheckedConsumers{
		Groups:       listing.Uninspected + len(listing.Unanswered),
		Denied:       left.Denied,
		Unremembered: left.Unremembered,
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

// readTopics reads what the offsets do not tell: the age of the lag, and the open dead letters.
func (c *consumerMonitor) readTopics(ctx context.Context) {
	// A store measures its own staleness.
	groups := slicesx.WithoutFunc(c.last, func(g kafka.Group) bool { return record.IsGroupOfAnyStore(g.Name) })

	ctx, cancel := context.WithTimeout(ctx, roster.PollTimeout)
	defer cancel()

	var reading sync.WaitGroup
	defer reading.Wait()
	reading.Go(func() { c.letters.update(ctx, groups) })

	if err := c.lags.measure(ctx, groups); c.lagErrors.IsNewError(err) && !errors.Is(err, context.Canceled) {
		c.log.InfoContext(ctx, "the messages that consumers have not handled cannot be read, so their age may be unknown", "err", err)
	}
}

// update recomputes each group's lag, idle time and catch-up estimate by comparing this poll with
// the previous poll.
func (c *consumerMonitor) update(groups []kafka.Group, now time.Time) {
	all := make([]api.Consumer, 0, len(groups))
	seen := make(map[string]groupSnapshot, len(groups))
	inherited := c.inheritedProblems(groups)

	for i := range groups {
		g := &groups[i]
		c.letters.inheritFailures(g, inherited)
		one := c.describe(g)
		state := groupSnapshot{at: now, lag: one.Lag, waiting: map[partitionOffset]time.Time{}}
		before, known := c.seen[g.Name]

		// Track each partition separately: a poison message blocks one partition while the others
		// advance.
		for _, t := range g.Topics {
			for _, p := range slices.Sorted(maps.Keys(t.Next)) {
				at := partitionOffset{t.Topic, p, t.Next[p]}
				if at.offset >= t.Ends[p] {
					continue
				}

				state.waiting[at] = cmp.Or(before.waiting[at], inherited[idleProblemID(g.Name)], now)
				if idle := now.Sub(state.waiting[at]).Seconds(); idle > one.IdleSeconds {
					one.IdleSeconds = idle
					one.IdleSince = state.waiting[at].UTC().Truncate(time.Millisecond)
					one.Stalled = c.describeStall(g.Name, at, t.Reports[p])
				}
			}
		}

		if !known { // only the next poll shows in which partition it stands still
			one.Stalled = nil
		}
		if known && one.Lag > 0 {
			one.CatchUpSeconds = secondsToClearBacklog(before.lag, one.Lag, now.Sub(before.at).Seconds())
		}
		all = append(all, one)
		seen[g.Name] = state
	}

	c.markSkippable(all, groups)
	c.seen = seen
	c.found.Store(&all)
}

// inheritedProblems returns the starts of the problems that an earlier leader has left, by ID. A
// group that this leader sees for the first time stays idle until its offsets move.
func (c *consumerMonitor) inheritedProblems(groups []kafka.Group) map[string]time.Time {
	isNew := func(g kafka.Group) bool { return c.seen[g.Name].at.IsZero() }
	if c.lastingProblems == nil || !slices.ContainsFunc(groups, isNew) {
		return nil
	}

	lasting := c.lastingProblems()
	for name := range c.seen {
		delete(lasting, idleProblemID(name))
	}
	return lasting
}

func idleProblemID(group string) string {
	return api.ProblemID(api.PartConsumer, group, string(condition.Idle))
}

// describe returns the part of a group's status that needs no earlier poll of its offsets.
func (c *consumerMonitor) describe(g *kafka.Group) api.Consumer {
	one := api.Consumer{
		Group:       g.Name,
		Running:     g.Running,
		LagSeconds:  c.lags.seconds(g.Name),
		LagDenied:   c.lags.isDenied(g.Name),
		DeadLetters: c.letters.status(g),
	}

	for i := range g.Topics {
		t := &g.Topics[i]
		ignoresSweeps := t.AnyReport(func(r group.Report) bool { return r.IgnoresSweeps })
		one.Topics = append(one.Topics, api.ConsumerTopic{Topic: t.Topic, Lag: t.Behind, IgnoresSweeps: ignoresSweeps})
		one.Lag += t.Behind
	}

	if one.Lag == 0 {
		one.LagSeconds = new(0.0)
	}
	return one
}

func (c *consumerMonitor) describeStall(name string, at partitionOffset, report group.Report) *api.StalledMessage {
	first := c.lags.firstMessageOf(name, rdkafka.KeyOf(at.topic, at.partition))
	return &api.StalledMessage{
		Topic:     at.topic,
		Partition: at.partition,
		Offset:    at.offset,
		Failing:   report.Blocked,
		Table:     first.table,
		Key:       first.key,
	}
}

// stateOfRepair returns what has become of a repair whose sweep was published at the given time.
func (c *consumerMonitor) stateOfRepair(topic string, ended time.Time) string {
	if known := c.read.Load(); known == nil || !ended.Before((*known)[topic].Read) {
		return api.SentAgain
	}

	for _, one := range c.status() {
		if slices.ContainsFunc(one.Topics, func(t api.ConsumerTopic) bool { return t.IgnoresSweeps && t.Topic == topic }) {
			return api.SweepIgnored
		}
	}
	return api.Healed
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
	monitor := &consumerMonitor{
		leads:    r.IsLeader,
		release:  r.releaseGroups,
		onGroups: r.OnGroups,
		log:      r.Logger,
		remember: r.updateRoster,
		roster:   r.Roster,
		lags:     lagMeter{reader: r.Topics},
		letters:  letterMonitor{kafka: r.Topics, mayDelete: r.OwnsName, log: r.Logger},
		topics: func() map[string]bool {
			covered := cluster.CapturedTables(r.Peers.Status().Pipelines)
			topics := map[string]bool{}
			for _, m := range r.Pipelines {
				// Ignore the error for a table without a topic: the pipeline already reports it.
				found, _ := m.Router.Topics(covered[m.Name])
				for _, t := range found {
					topics[t.Name] = true
				}
				for _, move := range m.Moves() {
					topics[move.OldTopic] = true
				}
			}
			return topics
		},
		vacant: func() map[string]bool { return r.vacantTopics(r.Peers.Status()) },
		ask:    r.findGroups,
	}

	if r.Journal != nil {
		monitor.lastingProblems = r.Journal.LastingProblems
	}
	return monitor
}

// releaseGroups ends a term as the leader.
func (c *Collector) releaseGroups() {
	c.Groups.Close()
	c.Topics.Close()
	if c.Roster != nil {
		c.Roster.EndTerm()
	}
}

func (c *Collector) findGroups(ctx context.Context, q kafka.GroupQuery) (kafka.GroupListing, error) {
	q.Skip = func(group string) bool { return strings.HasPrefix(group, c.Name+"-delayer-") }
	if c.Roster != nil {
		q.Expected = c.Roster.Names()
		q.Describe = slicesx.Map(c.Roster.Expired(), func(lost api.ExpiredConsumer) string { return lost.Group })
	}
	return c.Groups.Find(ctx, q)
}

// updateRoster gives the roster the result of a poll.
func (c *Collector) updateRoster(ctx context.Context, poll roster.Poll) (roster.Unwatched, error) {
	if c.Roster == nil {
		return roster.Unwatched{}, nil
	}

	if len(c.Roster.Expired()) > 0 {
		poll.Gone = c.goneTopics(c.Peers.Status(), time.Now())
	}
	return c.Roster.Update(ctx, &poll)
}

// ConsumersForMetrics returns the consumer groups as of the last poll, except those of stores.
func (c *Collector) ConsumersForMetrics() []api.Consumer {
	return slicesx.WithoutFunc(c.consumers.status(), func(one api.Consumer) bool { return record.IsGroupOfAnyStore(one.Group) })
}

// ExpiredConsumers returns the groups that have lost offsets or unread messages, sorted by name.
func (c *Collector) ExpiredConsumers() []api.ExpiredConsumer {
	if c.Roster == nil {
		return nil
	}
	return c.Roster.Expired()
}
