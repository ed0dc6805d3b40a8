package grouptest

import (
	"fmt"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Member is a simulated member of a consumer group. It implements group.Client.
type Member struct {
	k         *Kafka
	group     *Group
	faultHook func(point string) error
	size      int

	// Failures seen in librdkafka after outages. A test may set these inside WithLock.
	Ignored bool // its commits are never answered
	Deaf    bool // its client has lost all brokers
	Events  []any
	Feeds   map[rdkafka.PartitionKey]*Feed

	topics       []string
	joined       bool // currently a member of the group
	expelled     bool // removed from the group, but not yet notified
	generation   int
	sessionTimer *time.Timer
	signal       chan struct{}
	woken        bool

	buffers map[*rdkafka.Records][]byte // the backing memory of each caller's buffer
	held    int                         // total size of buffers
	maxHeld int                         // peak value of held
}

// Join returns a new member that expects about size partitions. Tests inject failures through
// faultHook: each Kafka call of the member invokes the hook before and after taking effect, with a
// name such as "Poll, before", and fails if the hook returns an error.
func (g *Group) Join(size int, faultHook func(point string) error) *Member {
	x := &Member{
		k:         g.k,
		group:     g,
		faultHook: faultHook,
		size:      size,
		Feeds:     map[rdkafka.PartitionKey]*Feed{},
		signal:    make(chan struct{}, 1),
		buffers:   map[*rdkafka.Records][]byte{},
	}
	x.sessionTimer = time.AfterFunc(g.k.Session, x.expireSession)
	return x
}

// WithLock calls do while the simulation is locked.
func (x *Member) WithLock(do func()) {
	x.k.mu.Lock()
	defer x.k.mu.Unlock()
	do()
	x.wakePoll()
}

// ReadOffset returns the offset after the last record that the member has taken from a partition.
func (x *Member) ReadOffset(topic string, partition int32) int64 {
	x.k.mu.Lock()
	defer x.k.mu.Unlock()
	return x.Feeds[rdkafka.KeyOf(topic, partition)].Offset
}

// PeakBufferedBytes returns the peak number of record bytes that the member has held.
func (x *Member) PeakBufferedBytes() int {
	x.k.mu.Lock()
	defer x.k.mu.Unlock()
	return x.maxHeld
}

// ExpectedPartitionCount implements group.Subscriber.
func (x *Member) ExpectedPartitionCount() int { return x.size }

// Close implements group.Member.
func (x *Member) Close() {
	x.k.mu.Lock()
	defer x.k.mu.Unlock()

	for _, p := range sortedPartitions(x.Feeds) {
		if !x.Feeds[p].closed {
			x.k.violations = append(x.k.violations, fmt.Sprintf("the member left the group without closing partition %d of %s", p.Number, p.Topic))
		}
	}

	x.sessionTimer.Stop()
	x.leave()
}

// leave takes the member out of the group. k.mu is held.
func (x *Member) leave() {
	g := x.group
	if !x.joined {
		return
	}

	x.joined = false
	g.members = slices.DeleteFunc(g.members, func(o *Member) bool { return o == x })
	for p, owner := range g.owner {
		if owner == x {
			delete(g.owner, p)
			delete(g.revoking, p)
		}
	}
	g.balance()
}

// expireSession expels a member whose session has timed out.
func (x *Member) expireSession() {
	x.k.mu.Lock()
	defer x.k.mu.Unlock()
	x.expelled = x.joined
	x.leave()
}

// heartbeat renews the session.
func (x *Member) heartbeat() { x.sessionTimer.Reset(x.k.Session) }

// queueEvent queues an event for Poll. k.mu is held.
func (x *Member) queueEvent(event any) {
	x.Events = append(x.Events, event)
	x.wakePoll()
}

func (x *Member) wakePoll() {
	select {
	case x.signal <- struct{}{}:
	default:
	}
}

// callWithFaultHook runs do under the lock. Before and after that, it calls the test's fault
// injection hook, and returns the hook's error.
func (x *Member) callWithFaultHook(name string, do func()) error {
	if err := x.faultHook(name + ", before"); err != nil {
		return err
	}
	x.k.mu.Lock()
	do()
	x.k.mu.Unlock()
	return x.faultHook(name + ", after")
}

// Subscribe implements group.Subscriber.
func (x *Member) Subscribe(topics []string) error {
	return x.callWithFaultHook("Subscribe", func() {
		x.heartbeat()
		x.topics = slices.Clone(topics)
		x.joinGroup()
	})
}

// Rejoin makes the group rebalance.
func (x *Member) Rejoin(topics []string) error { return x.Subscribe(topics) }

// joinGroup adds x to the group if necessary, and rebalances. k.mu is held.
func (x *Member) joinGroup() {
	if !x.joined {
		x.joined = true
		x.group.members = append(x.group.members, x)
	}
	x.group.balance()
}

// Poll implements group.Subscriber.
func (x *Member) Poll(limit time.Duration) (event any, err error) {
	if err := x.faultHook("Poll, before"); err != nil {
		return nil, err
	}

	timer := time.NewTimer(limit)
	defer timer.Stop()
	x.WithLock(x.revokePartitionsIfExpelled)
	event = x.awaitEvent(timer.C)

	if err := x.faultHook("Poll, after"); err != nil {
		return nil, err
	}
	x.WithLock(x.heartbeat)
	return event, nil
}

// revokePartitionsIfExpelled queues an rdkafka.Revoked event if the group has expelled the member.
// k.mu is held.
func (x *Member) revokePartitionsIfExpelled() {
	x.heartbeat()
	if !x.expelled {
		return
	}
	x.expelled = false

	// An expelled member has lost all its partitions, so queue an rdkafka.Revoked event for them.
	// Leave out the partitions for which such an event is already queued.
	asked := map[rdkafka.PartitionKey]bool{}
	x.Events = slices.DeleteFunc(x.Events, func(e any) bool {
		if r, ok := e.(rdkafka.Revoked); ok {
			for _, p := range r.Places {
				asked[p.Key()] = true
			}
		}
		_, ok := e.(rdkafka.Assigned)
		return ok
	})

	var lost []rdkafka.Position
	for _, p := range sortedPartitions(x.Feeds) {
		if !asked[p] {
			lost = append(lost, p.At(0))
		}
	}
	x.queueEvent(rdkafka.Revoked{Places: lost, Lost: true})
}

func (x *Member) awaitEvent(limit <-chan time.Time) any {
	for {
		x.k.mu.Lock()
		var event any
		woken := x.woken
		if len(x.Events) > 0 {
			event, x.Events = x.Events[0], x.Events[1:]
		} else {
			x.woken = false
		}
		x.k.mu.Unlock()

		if event != nil || woken {
			return event
		}

		select {
		case <-x.signal:
		case <-limit:
			return nil
		}
	}
}

// InterruptPoll implements group.Member.
func (x *Member) InterruptPoll() { x.WithLock(func() { x.woken = true }) }

// Assign implements group.PartitionAssigner.
func (x *Member) Assign(positions []rdkafka.Position) (feeds []group.PartitionReader, err error) {
	err = x.callWithFaultHook("Assign", func() {
		x.heartbeat()
		for _, p := range positions {
			if x.Feeds[p.Key()] != nil {
				x.k.violations = append(x.k.violations, fmt.Sprintf("partition %d of %s was assigned twice", p.Partition, p.Topic))
			}
			f := &Feed{x: x, at: p.Key(), Offset: p.Offset}
			x.Feeds[p.Key()] = f
			feeds = append(feeds, f)
		}
	})
	if err != nil {
		for _, f := range feeds {
			f.Close()
		}
		return nil, err
	}
	return feeds, nil
}

// Unassign implements group.PartitionAssigner. An expelled member then rejoins.
func (x *Member) Unassign(positions []rdkafka.Position) error {
	return x.callWithFaultHook("Unassign", func() {
		x.heartbeat()

		g := x.group
		balance := false
		for _, p := range positions {
			at := p.Key()
			if f := x.Feeds[at]; f != nil && !f.closed {
				x.k.violations = append(x.k.violations, fmt.Sprintf("partition %d of %s was unassigned without being closed",
					p.Partition, p.Topic))
			}

			delete(x.Feeds, at)
			if g.owner[at] == x && g.revoking[at] {
				delete(g.owner, at)
				delete(g.revoking, at)
				balance = true
			}
		}

		switch {
		case !x.joined && len(x.Feeds) == 0:
			x.joinGroup()
		case x.joined && balance:
			g.balance()
		}
	})
}

// Commit implements group.PartitionAssigner.
func (x *Member) Commit(positions []rdkafka.Position, wait bool) error {
	positions = slices.Clone(positions)
	generation := 0
	if err := x.faultHook("Commit, before"); err != nil {
		return err
	}

	x.WithLock(func() {
		x.heartbeat()
		generation = x.generation
	})

	if wait {
		x.simulateNetworkDelay(nil)
		if err := x.commit(positions, generation); err != nil {
			return err
		}
		return x.faultHook("Commit, after")
	}

	answer := func() {
		err := x.commit(positions, generation)
		x.WithLock(func() {
			if !x.Ignored {
				x.queueEvent(rdkafka.Committed{Err: err})
			}
		})
	}

	if x.k.Trip == 0 {
		answer()
	} else {
		time.AfterFunc(x.k.Trip, answer)
	}
	return x.faultHook("Commit, after")
}

// commit simulates how the group coordinator processes an offset commit.
func (x *Member) commit(positions []rdkafka.Position, generation int) error {
	if err := x.faultHook("Committing, before"); err != nil {
		return err
	}
	if err := x.storeOffsets(positions, generation); err != nil {
		return err
	}
	return x.faultHook("Committing, after")
}

func (x *Member) storeOffsets(positions []rdkafka.Position, generation int) error {
	g := x.group
	x.k.mu.Lock()
	defer x.k.mu.Unlock()

	isForeign := func(p rdkafka.Position) bool { return g.external[p.Key()] && g.owner[p.Key()] != x }
	if !x.joined || slices.ContainsFunc(positions, isForeign) {
		return ck.NewError(ck.ErrUnknownMemberID, "", false)
	}
	if generation != g.generation {
		return ck.NewError(ck.ErrIllegalGeneration, "", false)
	}

	for _, p := range positions {
		if x.k.topics[p.Topic] == nil {
			return ck.NewError(ck.ErrUnknownTopicOrPart, "", false)
		}
		g.committed[p.Key()] = p
	}
	return nil
}
