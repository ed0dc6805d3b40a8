package pipeline

import (
	"context"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/sink"
)

// SaveAckedOffsets stores the end offsets of all messages that Kafka has acknowledged so far. Call
// it before storing progress that relies on those messages, as the pipeline does for its
// checkpoint. If the node and a broker then die together, the next run notices what Kafka has lost.
func (p *Pipeline) SaveAckedOffsets(ctx context.Context) error {
	if topics := p.topics.Load(); topics != nil {
		return topics.saveAckedOffsets(ctx)
	}
	return nil
}

// saveAckedOffsets stores the offsets of the topics that have got messages since the last call.
// Concurrent calls share one write.
func (m *topicMonitor) saveAckedOffsets(ctx context.Context) error {
	wanted := m.status.messageCount()

	m.mu.Lock()
	defer m.mu.Unlock()

	if m.savedMessages >= wanted {
		return nil
	}
	return m.saveChangedOffsets(ctx)
}

// saveLastOffsets is saveAckedOffsets for the end of a run. A publish that has failed is not
// counted, but may have marked a partition as truncated.
func (m *topicMonitor) saveLastOffsets(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.saveChangedOffsets(ctx)
}

func (m *topicMonitor) saveChangedOffsets(ctx context.Context) error {
	if m.isBrokerEmbedded || m.hasFoundLoss {
		return nil
	}

	covered := m.status.messageCount()
	m.collectAckedOffsets()

	if len(m.unsaved) > 0 {
		if err := m.lease.UpdateTopicOffsets(ctx, m.knownTopics(maps.Keys(m.unsaved))); err != nil {
			return err
		}
		clear(m.unsaved)
	}

	m.savedMessages = covered
	return nil
}

// watchSink makes a sink's acknowledgements count. The caller calls unwatch before it closes the
// sink.
func (m *topicMonitor) watchSink(producer sink.Sink) (unwatch func()) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.producers = append(m.producers, &producer) // not every sink can be compared

	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()

		m.collectAckedOffsets()
		m.producers = slices.DeleteFunc(m.producers, func(open *sink.Sink) bool { return open == &producer })
	}
}

// collectAckedOffsets advances the known end offsets past the records that Kafka has acknowledged.
// If Kafka later reports a lower end offset, it has lost messages. The caller holds m.mu.
func (m *topicMonitor) collectAckedOffsets() {
	for _, producer := range m.producers {
		for _, t := range (*producer).AckedEndOffsets() {
			was := m.known[t.Name]
			if ends := advanceEndOffsets(was.Ends, t.Ends); !slices.Equal(ends, was.Ends) && !m.retired.has(t.Name) {
				m.known[t.Name] = sink.Topic{Name: t.Name, ID: was.ID, Ends: ends}
				m.unsaved[t.Name] = true
				m.active[t.Name] = true
			}
		}
	}
}

// advanceEndOffsets returns the higher end offset of each partition. It keeps the mark of a
// truncated partition: see sink.Topic.Ends.
func advanceEndOffsets(known, acked []int64) []int64 {
	ends := slices.Clone(known)
	for p, end := range acked {
		switch {
		case p >= len(ends):
			ends = append(ends, end)
		case end < 0 || ends[p] < 0:
			ends[p] = min(end, ends[p])
		default:
			ends[p] = max(end, ends[p])
		}
	}
	return ends
}

func (s *Status) messageCount() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.messages
}
