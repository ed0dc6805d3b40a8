package delayer

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// A broker's cost depends on the number of requests far more than on the number of records. If the
// delayer fetched and resent each message by itself, instant messages would queue behind its
// requests. It may be a second late, and spends part of that second on batching. See also
// turns.
const (
	// sendTick is the interval at which messages become ready to send. Whatever missed its tick,
	// such as a backlog or the rest of a full batch, is sent at once.
	sendTick = 400 * time.Millisecond
	// bulkMessages of one partition are worth a request, and do not wait for a tick. Resending a
	// bulk change is about as slow as publishing it, so it would never make up for the wait.
	bulkMessages = 1000

	// minCollectedDelay is the shortest delay for which brokers may collect records. A record that
	// the last offset poll has not seen is then still further than urgentLead from being due.
	minCollectedDelay = 5 * time.Second
	// urgentLead is how long before its records are needed a partition is fetched at full speed.
	// It exceeds the time for which a broker can hold the fetch that is already in flight.
	urgentLead = time.Second
	// burstMessages is about what one fetch brings for a partition, at the least.
	burstMessages = 100
)

func (r clockReading) untilNextTick() time.Duration {
	return sendTick - time.Duration(r.node%sendTick.Milliseconds())*time.Millisecond
}

// cutoff returns the time by which a message of the partition must have been due to be sent now,
// and how soon to ask again.
func (m *groupMember) cutoff(p *partition, now clockReading) (clockReading, time.Duration) {
	lastTurn := now.atLastTurn(m.turns.ticks(), p.turnTick)
	untilTick := now.untilNextTick()
	msg, c := p.unbatchedMessage(bulkMessages - 1)
	if msg == nil {
		return lastTurn, untilTick
	}

	untilDue := time.Duration(msg.untilDue(c.readAt, m.delay, now)) * time.Millisecond
	if untilDue == 0 {
		return now, untilTick
	}
	return lastTurn, min(untilDue, untilTick)
}

// chooseFetchMode lets the brokers collect records, unless that could make a message late.
func (m *groupMember) chooseFetchMode(now clockReading) group.FetchMode {
	// While a backlog drains, there are moments at which no partition needs records. A collected
	// fetch that started at such a moment would stall the backlog, so each need outlasts its cause.
	for _, p := range m.order {
		switch {
		case !m.needsRecordsSoon(p, now):
		case m.hasBacklog(p, now) || m.cfg.Delay < minCollectedDelay:
			m.urgentUntil = time.Now().Add(urgentLead)
		default:
			m.promptUntil = time.Now().Add(urgentLead)
		}
	}

	switch {
	case time.Now().Before(m.urgentUntil):
		return group.FetchUrgent
	case time.Now().Before(m.promptUntil):
		return group.FetchPrompt
	case m.cfg.Delay >= minCollectedDelay:
		return group.FetchCollected
	default:
		return group.FetchAdaptive
	}
}

// hasBacklog tells a partition that needs records at full speed from one that is only busy. For
// the first, librdkafka fetches ahead in all partitions, also those whose records are not due for
// minutes. One busy partition must not cause that all day.
func (m *groupMember) hasBacklog(p *partition, now clockReading) bool {
	return p.countUnbatchedMessages() >= bulkMessages || !m.hasRoom(p, now) || m.isAllDueWithin(p, now, 0)
}

// isAllDueWithin reports whether the last record that was read from a partition is due that soon.
// Timestamps never decrease, so no unread record is due before it.
func (m *groupMember) isAllDueWithin(p *partition, now clockReading, d time.Duration) bool {
	return p.newest+m.delay <= now.broker+d.Milliseconds()
}

// needsRecordsSoon reports whether Kafka has records of the partition that a slow fetch could
// deliver too late. A fetch brings only a few hundred records for each partition, and librdkafka
// leaves a partition out of the whole fetch if its queue is full when the fetch starts.
func (m *groupMember) needsRecordsSoon(p *partition, now clockReading) bool {
	if p.nextReadOffset >= max(p.end, p.fetchedEnd) || !p.canPublishNow() {
		return false
	}

	waiting := p.countUnbatchedMessages()
	if waiting > 0 && !m.isAllDueWithin(p, now, urgentLead) {
		return false
	}

	if len(p.chunks) >= ownChunks {
		return waiting >= burstMessages
	}

	// The partition has room, so its queue is empty. If the last fetch reached the end, the unread
	// records are new, and the broker is collecting them for the fetch in flight.
	fetchedEnd := m.group.FetchedEndOffset(p.position.Topic, p.position.Partition)
	return fetchedEnd < 0 || fetchedEnd > p.nextReadOffset
}
