package grouptest

import (
	"fmt"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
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
func (m *Member) WithLock(do func()) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	do()
	wait.Notify(m.signal)
}

// ReadOffset returns the offset after the last record that the member has taken from a partition.
func (m *Member) ReadOffset(topic string, partition int32) int64 {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	return m.Feeds[rdkafka.KeyOf(topic, partition)].Offset
}

// PeakBufferedBytes returns the peak number of record bytes that the member has held.
func (m *Member) PeakBufferedBytes() int {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	return m.maxHeld
}

// ExpectedPartitionCount implements group.Subscriber.
func (m *Member) ExpectedPartitionCount() int { return m.size }

// Close implements group.Member.
func (m *Member) Close() {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()

	for _, p := range sortedPartitions(m.Feeds) {
		if !m.Feeds[p].closed {
			m.k.violations = append(m.k.violations, fmt.Sprintf("the member left the group without closing partition %d of %s", p.Number, p.Topic))
		}
	}

	m.sessionTimer.Stop()
	m.leave()
}

// leave takes the member out of the group. k.mu is held.
func (m *Member) leave() {
	g := m.group
	if !m.joined {
		return
	}

	m.joined = false
	g.members = slices.DeleteFunc(g.members, func(o *Member) bool { return o == m })
	for p, owner := range g.owner {
		if owner == m {
			delete(g.owner, p)
			delete(g.revoking, p)
		}
	}
	g.balance()
}

// expireSession expels a member whose session has timed out.
func (m *Member) expireSession() {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.expelled = m.joined
	m.leave()
}

// heartbeat renews the session.
func (m *Member) heartbeat() { m.sessionTimer.Reset(m.k.Session) }

// queueEvent queues an event for Poll. k.mu is held.
func (m *Member) queueEvent(event any) {
	m.Events = append(m.Events, event)
	wait.Notify(m.signal)
}

// callWithFaultHook runs do under the lock. Before and after that, it calls the test's fault
// injection hook, and returns the hook's error.
func (m *Member) callWithFaultHook(name string, do func()) error {
	if err := m.faultHook(name + ", before"); err != nil {
		return err
	}
	m.k.mu.Lock()
	do()
	m.k.mu.Unlock()
	return m.faultHook(name + ", after")
}

// Subscribe implements group.Subscriber.
func (m *Member) Subscribe(topics []string) error {
	return m.callWithFaultHook("Subscribe", func() {
		m.heartbeat()
		m.topics = slices.Clone(topics)
		m.joinGroup()
	})
}

// Rejoin makes the group rebalance.
func (m *Member) Rejoin(topics []string) error { return m.Subscribe(topics) }

// joinGroup adds m to the group if necessary, and rebalances. k.mu is held.
func (m *Member) joinGroup() {
	if !m.joined {
		m.joined = true
		m.group.members = append(m.group.members, m)
	}
	m.group.balance()
}

// Poll implements group.Subscriber.
func (m *Member) Poll(limit time.Duration) (event any, err error) {
	if err := m.faultHook("Poll, before"); err != nil {
		return nil, err
	}

	timer := time.NewTimer(limit)
	defer timer.Stop()
	m.WithLock(m.revokePartitionsIfExpelled)
	event = m.awaitEvent(timer.C)

	if err := m.faultHook("Poll, after"); err != nil {
		return nil, err
	}
	m.WithLock(m.heartbeat)
	return event, nil
}

// revokePartitionsIfExpelled queues an rdkafka.Revoked event if the group has expelled the member.
// k.mu is held.
func (m *Member) revokePartitionsIfExpelled() {
	m.heartbeat()
	if !m.expelled {
		return
	}
	m.expelled = false

	// An expelled member has lost all its partitions, so queue an rdkafka.Revoked event for them.
	// Leave out the partitions for which such an event is already queued.
	asked := map[rdkafka.PartitionKey]bool{}
	m.Events = slices.DeleteFunc(m.Events, func(e any) bool {
		if r, ok := e.(rdkafka.Revoked); ok {
			for _, p := range r.Places {
				asked[p.Key()] = true
			}
		}
		_, ok := e.(rdkafka.Assigned)
		return ok
	})

	var lost []rdkafka.Position
	for _, p := range sortedPartitions(m.Feeds) {
		if !asked[p] {
			lost = append(lost, p.At(0))
		}
	}
	m.queueEvent(rdkafka.Revoked{Places: lost, Lost: true})
}

func (m *Member) awaitEvent(limit <-chan time.Time) any {
	for {
		m.k.mu.Lock()
		var event any
		woken := m.woken
		if len(m.Events) > 0 {
			event, m.Events = m.Events[0], m.Events[1:]
		} else {
			m.woken = false
		}
		m.k.mu.Unlock()

		if event != nil || woken {
			return event
		}

		select {
		case <-m.signal:
		case <-limit:
			return nil
		}
	}
}

// InterruptPoll implements group.Member.
func (m *Member) InterruptPoll() { m.WithLock(func() { m.woken = true }) }

// Assign implements group.PartitionAssigner.
func (m *Member) Assign(positions []rdkafka.Position) (feeds []group.PartitionReader, err error) {
	err = m.callWithFaultHook("Assign", func() {
		m.heartbeat()
		for _, p := range positions {
			if m.Feeds[p.Key()] != nil {
				m.k.violations = append(m.k.violations, fmt.Sprintf("partition %d of %s was assigned twice", p.Partition, p.Topic))
			}
			f := &Feed{x: m, at: p.Key(), Offset: p.Offset}
			m.Feeds[p.Key()] = f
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
func (m *Member) Unassign(positions []rdkafka.Position) error {
	return m.callWithFaultHook("Unassign", func() {
		m.heartbeat()

		g := m.group
		balance := false
		for _, p := range positions {
			at := p.Key()
			if f := m.Feeds[at]; f != nil && !f.closed {
				m.k.violations = append(m.k.violations, fmt.Sprintf("partition %d of %s was unassigned without being closed",
					p.Partition, p.Topic))
			}

			delete(m.Feeds, at)
			if g.owner[at] == m && g.revoking[at] {
				delete(g.owner, at)
				delete(g.revoking, at)
				balance = true
			}
		}

		switch {
		case !m.joined && len(m.Feeds) == 0:
			m.joinGroup()
		case m.joined && balance:
			g.balance()
		}
	})
}

// Commit implements group.PartitionAssigner.
func (m *Member) Commit(positions []rdkafka.Position, wait bool) error {
	positions = slices.Clone(positions)
	generation := 0
	if err := m.faultHook("Commit, before"); err != nil {
		return err
	}

	m.WithLock(func() {
		m.heartbeat()
		generation = m.generation
	})

	if wait {
		m.simulateNetworkDelay(nil)
		if err := m.commit(positions, generation); err != nil {
			return err
		}
		return m.faultHook("Commit, after")
	}

	answer := func() {
		err := m.commit(positions, generation)
		m.WithLock(func() {
			if !m.Ignored {
				m.queueEvent(rdkafka.Committed{Err: err})
			}
		})
	}

	if m.k.Trip == 0 {
		answer()
	} else {
		time.AfterFunc(m.k.Trip, answer)
	}
	return m.faultHook("Commit, after")
}

// commit simulates how the group coordinator processes an offset commit.
func (m *Member) commit(positions []rdkafka.Position, generation int) error {
	if err := m.faultHook("Committing, before"); err != nil {
		return err
	}
	if err := m.storeOffsets(positions, generation); err != nil {
		return err
	}
	return m.faultHook("Committing, after")
}

func (m *Member) storeOffsets(positions []rdkafka.Position, generation int) error {
	g := m.group
	m.k.mu.Lock()
	defer m.k.mu.Unlock()

	isForeign := func(p rdkafka.Position) bool { return g.external[p.Key()] && g.owner[p.Key()] != m }
	if !m.joined || slices.ContainsFunc(positions, isForeign) {
		return ck.NewError(ck.ErrUnknownMemberID, "", false)
	}
	if generation != g.generation {
		return ck.NewError(ck.ErrIllegalGeneration, "", false)
	}

	for _, p := range positions {
		if m.k.topics[p.Topic] == nil {
			return ck.NewError(ck.ErrUnknownTopicOrPart, "", false)
		}
		g.committed[p.Key()] = p
	}
	return nil
}
