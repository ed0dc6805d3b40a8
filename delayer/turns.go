package delayer

import (
	"cmp"
	"slices"
	"time"
)

// A broker's cost follows the number of writes to partitions. If a thousand partitions were written
// at each tick, instant messages would queue behind messages that are minutes old. So many busy
// partitions take turns: each is written once in several ticks, and each tick writes a like share.
const (
	// writesPerTick is how many busy partitions need no turns. A turn gets as many ticks as it
	// takes to stay at that number.
	writesPerTick = 50
	// maxTurn keeps the wait for a turn far from looking like a stall, whatever the delay. It is also
	// how often the turns are planned.
	maxTurn = 12 * sendTick
	// sendTime is the part of the allowed lateness that is left for publishing.
	sendTime = time.Second - sendTick
)

// turns is a member's schedule of writes. The zero value writes at each tick.
type turns struct {
	extraTicks, earlierExtraTicks int64 // of a turn beyond its first, in this plan and the one before
	nextPlan                      time.Time
}

// longestTurn returns the number of ticks with which a message is at most 1% of its delay late.
func longestTurn(delay time.Duration) int64 {
	return max(1, int64(min(delay/100-sendTime, maxTurn)/sendTick))
}

func (t *turns) ticks() int64 { return 1 + t.extraTicks }

// allowance returns for how many milliseconds a due message may have waited for its turn, beyond
// the tick for which every message may wait.
func (t *turns) allowance() int64 {
	return max(t.extraTicks, t.earlierExtraTicks) * sendTick.Milliseconds()
}

// planTurns chooses the length of a turn and each partition's tick in it, if that is due.
func (m *groupMember) planTurns(now clockReading) {
	t := &m.turns
	if time.Now().Before(t.nextPlan) || len(m.order) == 0 {
		return
	}

	isBusy := func(p *partition) bool {
		at, left := p.nextDueTime(m.delay, now)
		return at != 0 && left <= maxTurn.Milliseconds()
	}

	var busy int64
	for _, p := range m.order {
		if isBusy(p) {
			busy++
		}
	}

	// The other members write to the same brokers, and presumably as much for each partition.
	busyInGroup := max(busy, busy*int64(countPartitions(m.pairs))/int64(len(m.order)))
	ticks := min((busyInGroup+writesPerTick-1)/writesPerTick, longestTurn(m.cfg.Delay))
	*t = turns{extraTicks: max(0, ticks-1), earlierExtraTicks: t.extraTicks, nextPlan: time.Now().Add(maxTurn)}

	// In this order a topic's partitions share a tick, so its consumers get one batch for each turn.
	var earlier int64
	for _, p := range slices.SortedFunc(slices.Values(m.order), compareByTopic) {
		p.turnTick = earlier * t.ticks() / max(1, busy)
		if isBusy(p) {
			earlier++
		}
	}
}

func compareByTopic(p, q *partition) int {
	return cmp.Or(cmp.Compare(p.position.Topic, q.position.Topic), cmp.Compare(p.position.Partition, q.position.Partition))
}

// atLastTurn returns the reading that the clock had when a partition's turn last came. That is
// always less than a turn ago, even if the plan has just changed.
func (r clockReading) atLastTurn(ticks, turnTick int64) clockReading {
	tick := sendTick.Milliseconds()
	since := (r.node - turnTick*tick) % (ticks * tick)
	r.node -= since
	r.broker -= since
	return r
}
