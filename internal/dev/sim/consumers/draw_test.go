package consumers

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Events that are spread evenly hardly meet, and each resend heals what the earlier ones have
// broken. So a seed enables only a few kinds (swarm testing), and draws a few events of those: close
// together in time, and mostly for one table and one reader.

// dice makes the random choices of a seed.
type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

func (d dice) upTo(limit time.Duration) time.Duration {
	return time.Duration(d.Int64N(int64(limit))).Truncate(100 * time.Millisecond)
}

func oneOf[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

func drawPlan(seed uint64) plan {
	d := dice{rand.New(rand.NewPCG(seed, 0))}

	p := plan{setup: d.drawSetup()}
	p.readers = d.drawReaders(p.setup)
	kinds := d.drawKinds(p)

	// Three nodes cost five times the CPU of one, and differ from it only if one fails.
	p.threeNodes = slices.Contains(kinds, killLeader) && d.oneIn(6)

	for range oneOf(d, 1, 1, 2) {
		e := episode{dice: d, plan: &p, kinds: kinds, table: d.drawTable(p.setup), reader: d.IntN(len(p.readers))}
		e.draw()
	}

	slices.SortStableFunc(p.events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	return p
}

func (d dice) drawSetup() (s setup) {
	s.compacted = d.oneIn(4)
	s.payload = s.compacted && d.oneIn(2)
	s.slowPages = s.payload || d.oneIn(3)
	s.namedTables, s.resends = d.oneIn(4), d.oneIn(2)

	if d.oneIn(5) {
		s.backfill = oneOf(d, backfill.Gaps, backfill.Off)
	}

	if !s.compacted {
		s.sharedTopic, s.delayed = d.oneIn(2), !d.oneIn(3)
		s.touch = oneOf(d, "", "", "", "", "", "", byMapping, byCondition)
	}
	return s
}

func (d dice) drawReaders(s setup) (readers []readerSpec) {
	for i := range oneOf(d, 1, 2, 2, 3) {
		r := readerSpec{kind: library, fromReplica: s.delayed && !d.oneIn(3)}
		if d.oneIn(4) {
			r.kind = oneOf(d, frozen, frozen, frozen, frozen, assigning, uncommitted)
		}

		if r.kind == library {
			r.isolates, r.saysGone, r.deadLetters = d.oneIn(2), d.oneIn(2), d.oneIn(2)
			if i > 0 && d.oneIn(3) {
				r.startsAt = time.Second + d.upTo(4*time.Minute)
			}
		}
		readers = append(readers, r)
	}
	return readers
}

func (d dice) drawTable(s setup) int {
	if s.touch != "" && !d.oneIn(4) {
		return slices.Index(tableNames, touchedTable)
	}
	return d.IntN(firstTables)
}

// drawKinds returns the kinds that a seed enables. They include writes, and at least one other.
func (d dice) drawKinds(p plan) (kinds []eventKind) {
	enable := func(kind eventKind) bool {
		more := append(slices.Clip(kinds), kind)
		isEnabled := describe(kind).fits(p.setup) && !slices.Contains(kinds, kind) && p.allows(more)
		if isEnabled {
			kinds = more
		}
		return isEnabled
	}

	for len(kinds) < 2 {
		for _, k := range eventKinds() {
			if d.IntN(100) < k.percent && enable(k.kind) && meets[k.kind] != nil && !d.oneIn(3) {
				enable(oneOf(d, meets[k.kind]...))
			}
		}
	}
	return kinds
}

// meets lists for some kinds the events that they interfere with. Mostly, a seed enables one of
// those too.
var meets = map[eventKind][]eventKind{
	rename:       {pause, killLeader, drop, truncate},
	swap:         {resend, killLeader},
	refuseTopics: {create, rename},
	compact:      {rebuild, detach},
	retention:    {drop, create},
	drop:         {pause},
	killLeader:   {resend, rebuild},
	failRestore:  {rebuild, resend},
	lateCommit:   {resend, killLeader},
	touch:        {resend},
}

// allows reports whether the manual promises anything to the plan's readers after these events.
func (p plan) allows(kinds []eventKind) bool {
	has := func(kind eventKind) bool { return slices.Contains(kinds, kind) }
	hasLoss := slices.ContainsFunc(kinds, func(kind eventKind) bool { return describe(kind).losesMessages })

	switch {
	case p.hasReader(uncommitted): // nothing shows that it has lost messages, is blocked or stranded
		return !hasLoss && !has(drop) && !has(rename) && !has(poison)
	case !has(drop):
		return true
	case p.hasReader(assigning) && !p.sharedTopic: // in a topic without tables, only members count
		return false
	case p.hasReader(frozen, assigning): // 'consumer skip' needs a committed offset
		return !has(expireOffsets) && !has(deleteTopic)
	}
	return true
}

// episode is a burst of events. Often a reader is away meanwhile, Kafka then removes some of what
// that reader has missed, and its return meets another burst.
type episode struct {
	dice

	plan          *plan
	kinds         []eventKind
	table, reader int
	now, pace     time.Duration
}

func (e *episode) pause() time.Duration { return e.upTo(e.pace) }

func (e *episode) kindsIn(s stage) []eventKind {
	return slicesx.Filter(e.kinds, func(kind eventKind) bool { return describe(kind).stage == s })
}

func (e *episode) draw() {
	// These are the scales of a page, of a poll, of a replica's lag, and of the delay.
	e.pace = oneOf(e.dice, 2*time.Second, 2*catalogPollEvery, replicaLag, delay)
	if len(e.plan.events) > 0 {
		e.now = e.upTo(5 * time.Minute)
	}

	leaving := e.kindsIn(departure)
	cleanups := e.kindsIn(cleanup)
	if len(leaving) == 0 && len(cleanups) > 0 {
		leaving = []eventKind{pause}
	}
	if len(leaving) == 0 {
		e.drawBurst(2 + e.IntN(3))
		return
	}

	left := len(e.plan.events)
	e.add(oneOf(e.dice, leaving...))
	e.plan.events[left].reader = e.reader
	e.drawBurst(1 + e.IntN(3))

	if len(cleanups) > 0 {
		e.now += e.plan.delay() + sparedAge + 2*catalogPollEvery
		e.add(oneOf(e.dice, cleanups...))
	}

	e.plan.events[left].lasts = e.now + e.pause() - e.plan.events[left].at
	e.drawBurst(oneOf(e.dice, 0, 0, 1, 2))
}

// drawBurst draws different kinds, and often a write before or after each.
func (e *episode) drawBurst(count int) {
	kinds := slicesx.Without(e.kindsIn(burst), write)
	e.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })

	for _, kind := range kinds[:min(count, len(kinds))] {
		if e.oneIn(2) {
			e.add(write)
		}
		e.add(kind)
	}

	if len(kinds) == 0 || count > 0 && !e.oneIn(3) {
		e.add(write)
	}
}

func (e *episode) add(kind eventKind) {
	e.now += e.pause()
	added := event{
		kind: kind, at: e.now, lasts: oneOf(e.dice, e.pause(), e.upTo(4*time.Minute)),
		table: e.table, reader: e.reader, choice: e.Uint64N(1000),
	}

	if e.oneIn(5) {
		added.table = e.IntN(len(tableNames))
	}
	if kind == rebuild || e.oneIn(3) { // one reader's rebuild must not harm another
		added.reader = e.IntN(len(e.plan.readers))
	}
	e.plan.events = append(e.plan.events, added)
}
