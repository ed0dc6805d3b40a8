package consumer

import "context"

// Kafka expires the offsets of an idle group, by default before the retention deletes the messages
// that the group has not read. Nothing in Kafka then tells the group from a new one.

// expiryWarning is the key in run.warned of the warning about a topic.
type expiryWarning struct{ topic string }

// warnIfOffsetsMayHaveExpired warns, once for each topic, if a partition without a committed offset
// starts after messages that the group may have needed.
func (m *groupMember) warnIfOffsetsMayHaveExpired(ctx context.Context, s *partitionStart) {
	if s.found.Committed >= 0 || s.offset == 0 || s.gap != nil {
		return
	}

	// A message from before the start time remains, so all later ones do.
	if !s.since.IsZero() && s.offset > s.found.Begin {
		return
	}

	if _, warned := m.run.warned.LoadOrStore(expiryWarning{s.found.Topic}, true); warned {
		return
	}

	m.log.WarnContext(ctx, "the consumer group has no committed offset, and starts after the topic's first message. "+
		"If the group is not new, Kafka has expired its offsets, and the consumer may have missed changes",
		"topic", s.found.Topic, "partition", s.found.Number, "at", s.offset,
		"fix", m.rebuildAdvice())
}
