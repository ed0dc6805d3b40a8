package e2e_test

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
)

// auditor compares each round's new Kafka messages with the ledger and then discards both, so that
// a run of any length needs the memory of one round.
type auditor struct {
	chaos     *chaos
	read      offsets
	order     *orderChecker
	delays    *delayChecker
	earlier   map[uint64]bool // positions of the transactions of earlier rounds
	newest    int64           // the highest ID among them
	epoch     uint64
	cachedPos string // the last position that was parsed
	cachedLSN uint64

	messages []message
	instants int
	fresh    []time.Time // when each transaction first appeared in Kafka
	named    map[string]bool
}

func newAuditor(c *chaos) *auditor {
	a := &auditor{
		chaos:   c,
		read:    offsets{},
		order:   newOrderChecker(),
		delays:  newDelayChecker(),
		earlier: map[uint64]bool{},
	}

	p, err := c.anyNode().pipeline(c.t.Context())
	c.must(err)
	a.epoch = p.Epoch
	return a
}

// audit verifies a finished round. All nodes must be healthy, the load stopped, and everything
// published.
func (a *auditor) audit() {
	c := a.chaos
	c.t.Helper()
	p, err := c.anyNode().pipeline(c.t.Context())
	c.must(err)
	a.readNew()

	held := c.db.committedAfter(c.t, a.newest)
	e := &evidence{
		ledgerTopic: c.load.topic("ledger"), lsn: c.db.position, messages: a.messages, samples: c.samples.take(),
		earlier: a.earlier, bulks: c.bulks,
	}

	var problems, wrong []string
	e.excused, problems = c.load.excuses(c.store.otherGaps(c.anyNode().gaps(c.t)))
	e.committed, wrong = c.load.ledger.resolve(held)
	problems = append(problems, wrong...)

	txs, wrong := e.transactions()
	problems = append(problems, wrong...)
	whole, wrong := e.compare(txs)
	problems = append(problems, wrong...)

	problems = append(problems, e.earlyConfirmations(whole)...)
	problems = append(problems, a.order.problems(1+int(p.Epoch-a.epoch))...)
	problems = append(problems, a.delays.problems()...)
	problems = append(problems, c.bulks.violations...)
	problems = append(problems, c.backfills.problems()...)
	problems = append(problems, c.seen.problems()...)

	a.count(e, whole)
	c.stats.logRound(c.t, problems)
	reportProblems(c.t, problems)
	if len(problems) > 0 {
		c.t.FailNow() // the current state is more useful for debugging than further faults
	}

	a.resetRound(whole, held, p.Epoch)
}

// readNew reads the messages that arrived since the last call.
func (a *auditor) readNew() {
	c := a.chaos
	to := endOffsets(c.t, c.brokers, append(c.load.topicNames(), c.bulks.topic)...)
	a.named = map[string]bool{}

	readBetween(c.t, c.brokers, a.read, to, func(r *kgo.Record) {
		m := parseRecord(c.t, r)
		if m.Op == kafkasync.Refreshed { // a backfill message has no position
			if m.Delayed != 0 {
				a.delays.delayed(&m, 0)
				return
			}
			a.delays.instant(&m, 0)
			c.backfills.take(&m)
			return
		}

		lsn := a.lsn(m.Pos)
		if m.Delayed != 0 {
			a.delays.delayed(&m, lsn)
			return
		}

		a.instants++
		a.delays.instant(&m, lsn)
		a.order.follow(&m, lsn)
		if m.Topic == c.bulks.topic {
			c.bulks.take(&m, lsn)
			return
		}

		if m.Topic == c.load.topic("ledger") && !a.named[string(m.Key)] && !a.earlier[lsn] {
			a.named[string(m.Key)] = true
			a.fresh = append(a.fresh, m.appended)
		}
		a.messages = append(a.messages, m)
	})
	a.read = to
}

// lsn parses a position. It caches the last result, because consecutive messages often share one.
func (a *auditor) lsn(pos string) uint64 {
	if pos != a.cachedPos {
		lsn, err := a.chaos.db.position(pos)
		a.chaos.must(err)
		a.cachedPos, a.cachedLSN = pos, lsn
	}
	return a.cachedLSN
}

// count adds the round to the statistics.
func (a *auditor) count(e *evidence, whole []completedTx) {
	c := a.chaos
	due := 0
	for _, ops := range e.verified {
		for _, n := range ops {
			due += n
		}
	}

	for _, done := range whole {
		if c.bulks.began[done.tx] {
			due += c.bulks.rows
			c.stats.bulkUpdates++
		}
	}

	slices.SortFunc(a.fresh, time.Time.Compare)
	c.stats.count(len(whole), due, a.instants-due)
	c.stats.silences(a.fresh, c.bulks)
}

// resetRound keeps only what later rounds need.
func (a *auditor) resetRound(whole []completedTx, held []int64, epoch uint64) {
	for _, done := range whole {
		a.earlier[done.lsn] = true
	}

	if len(held) > 0 {
		a.newest = max(a.newest, slices.Max(held))
	}

	a.epoch = epoch
	a.messages, a.fresh, a.instants = nil, nil, 0
	a.chaos.load.ledger = newLedger()
	clear(a.chaos.bulks.progress)
}

// awaitDelayMessages waits until all delay messages have arrived.
func (a *auditor) awaitDelayMessages() {
	c := a.chaos
	c.t.Helper()

	var missing []string
	last := -1
	moved := time.Now()
	// several times the longest delay plus the session timeout of a killed group member
	const patience = time.Minute

	for {
		a.readNew()
		missing = a.delays.missing(time.Now().Add(time.Hour))
		if len(missing) == 0 || time.Since(moved) > patience {
			break
		}
		if len(missing) != last {
			last, moved = len(missing), time.Now()
		}
		sleep(c.t, 200*time.Millisecond)
	}

	if len(missing) > 0 {
		c.t.Log(c.describeDelayers(a.delays.pendingTopics()))
	}
	reportProblems(c.t, append(a.delays.problems(), missing...))
}
