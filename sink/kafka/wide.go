package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

// A wide batch is sent by franz-go: see package wide. The order within a partition holds, because
// all of a batch's records for a partition use one producer, and Publish returns only after both
// producers have their acknowledgements.
const (
	minWidePartitions = 3
	// clockSampleEvery is how often librdkafka sends one partition of a wide batch, because
	// franz-go does not report the broker's timestamps.
	clockSampleEvery = 10 * time.Second
)

// wideState is what a Sink keeps for wide batches. Publish's goroutine owns it.
type wideState struct {
	cfg         *wide.Config // nil if the properties have no translation
	unsupported error        // why cfg is nil
	connector   *wideConnector

	topics    map[string]*wideTopic
	refreshed time.Time // when the partition counts were fetched
	sampled   time.Time // when the clock was sampled

	// The current batch.
	used   []*wideTopic
	places []place // one for each message
	sample place   // the partition that samples the clock, if any
}

type wideTopic struct {
	*rdkafka.Topic

	known   int // its partition count when the current franz-go client first used it
	sampled time.Time

	// The current batch.
	records []int // by partition; empty if the batch does not use the topic
	// narrow leaves the topic to librdkafka, which alone handles truncates and decides whether a
	// message is too large.
	narrow bool
}

type place struct {
	topic     *wideTopic
	partition int32
}

// prepareWideBatch assigns the messages of a wide batch to partitions, and returns the connected
// producer. It returns nil if librdkafka must send the whole batch. The topics must be open.
func (s *Sink) prepareWideBatch(ctx context.Context, msgs []kafkasync.Message) *wide.Producer {
	w := &s.wide
	if len(msgs) < minWidePartitions || s.health.isFallingBack() {
		return nil
	}
	if w.cfg == nil {
		s.reportFallback(w.unsupported)
		return nil
	}

	// librdkafka reveals added partitions only when it produces or is asked. A failed request
	// leaves the old counts, which are safe to use.
	if every := w.cfg.RefreshEvery; every > 0 && time.Since(w.refreshed) > every {
		_ = s.producer.FetchPartitionCounts(metadataTimeout)
		w.refreshed = time.Now()
	}
	if w.assignPartitions(msgs, s.topics) < minWidePartitions {
		return nil
	}

	// franz-go fails a record for a partition that it has not heard of.
	if slices.ContainsFunc(w.used, func(t *wideTopic) bool { return t.known > 0 && len(t.records) > t.known }) {
		w.close()
	}
	for _, t := range w.used {
		t.known = max(t.known, len(t.records))
	}

	s.connectWide(ctx)
	producer, err := w.connector.await(ctx)
	s.reportFallback(err)
	return producer
}

func (s *Sink) reportFallback(cause error) {
	if s.health.setCause(s, cause) {
		s.log.Warn(whatFallback, "err", cause)
	}
}

// assignPartitions chooses each message's partition with librdkafka's partitioner. It returns the
// number of partitions that franz-go can send.
func (w *wideState) assignPartitions(msgs []kafkasync.Message, open map[string]*rdkafka.Topic) (partitions int) {
	for _, t := range w.used {
		t.records = t.records[:0]
	}
	w.used = w.used[:0]
	w.places = w.places[:0]
	w.sample = place{}

	var t *wideTopic
	for i := range msgs {
		m := &msgs[i]
		if t == nil || t.Name() != m.Topic {
			t = w.use(open[m.Topic])
		}
		t.narrow = t.narrow || m.Op == kafkasync.Truncated || len(m.Key) == 0 || w.cfg.IsTooLarge(m)

		at := place{topic: t}
		if !t.narrow {
			at.partition = t.PartitionForKey(m.Key)
			t.records[at.partition]++
		}
		w.places = append(w.places, at)
	}

	for _, t := range w.used {
		for _, n := range t.records {
			if n > 0 && !t.narrow {
				partitions++
			}
		}
	}
	return partitions
}

// use adds a topic to the current batch.
func (w *wideState) use(handle *rdkafka.Topic) *wideTopic {
	t := w.topics[handle.Name()]
	if t == nil {
		t = &wideTopic{Topic: handle}
		w.topics[handle.Name()] = t
	}

	if len(t.records) == 0 {
		t.records = append(t.records, make([]int, t.Partitions())...)
		t.narrow = t.Partitions() == 0
		w.used = append(w.used, t)
	}
	return t
}

// chooseClockSample leaves a topic's smallest partition to librdkafka. The topics take turns,
// because some may not have broker timestamps.
func (w *wideState) chooseClockSample(now time.Time) {
	t := slices.MinFunc(w.used, func(a, b *wideTopic) int { return a.sampled.Compare(b.sampled) })
	w.sampled = now
	t.sampled = now

	for p, n := range t.records {
		if n > 0 && (w.sample.topic == nil || n < t.records[w.sample.partition]) {
			w.sample = place{t, int32(p)}
		}
	}
}

// publishWide publishes the batch for which prepareWideBatch has returned the producer.
func (s *Sink) publishWide(ctx context.Context, producer *wide.Producer, msgs []kafkasync.Message) (err error) {
	w := &s.wide
	if now := time.Now(); s.appended != nil && now.Sub(w.sampled) > clockSampleEvery {
		w.chooseClockSample(now)
	}

	var held int64 // by both producers, since the last flush
	for i := 0; i < len(msgs); {
		m := &msgs[i]
		at := w.places[i]
		size := inFlightBytes(m)

		fits := true
		switch {
		case held > 0 && held+size > s.maxInFlightBytes:
			fits = false
		case at.topic.narrow:
			err = s.enqueueMessage(ctx, at.topic.Topic, m)
		case at == w.sample: // not by key: librdkafka may know of more partitions by now
			err = s.enqueueRecord(ctx, at.topic.Topic, at.partition, m)
		default:
			fits = producer.Add(at.topic.Topic, at.partition, m)
		}
		if err != nil {
			return err
		}

		if fits {
			held += size
			i++
			continue
		}

		// Make room, and then try the same message again.
		if err := s.flushBoth(ctx, producer); err != nil {
			return err
		}
		held = 0
	}

	return s.flushBoth(ctx, producer)
}

// flushBoth sends the records of both producers, and waits for all acknowledgements.
func (s *Sink) flushBoth(ctx context.Context, producer *wide.Producer) error {
	if ctx.Err() != nil {
		return fmt.Errorf("publishing: %w", context.Cause(ctx))
	}

	flushed := producer.Flush(ctx)
	if s.batch.records.Len() > 0 || s.window.held.Load() > 0 {
		if err := s.flush(ctx); err != nil {
			return err
		}
	}

	tick := time.NewTicker(stallAfter / 4)
	defer tick.Stop()

	var probe stallProbe
	for {
		select {
		case err := <-flushed:
			if err != nil {
				return fmt.Errorf("waiting for Kafka's acknowledgements: %w", context.Cause(ctx))
			}
			return s.waitForInFlightBytesToDrop(ctx, 0) // reports a refused record
		case <-tick.C:
		}

		if err := s.window.failure(); err != nil {
			return err
		}
		if err := s.checkForStalledAcks(time.Now()); err != nil {
			return err
		}
		if err := s.probeStall(ctx, &probe); err != nil && len(flushed) == 0 {
			return err
		}
	}
}

// stallProbe tracks whether librdkafka reaches the leaders that franz-go waits for.
type stallProbe struct {
	last         time.Time
	reachedSince time.Time // zero unless the last probe succeeded
}

// probeStall returns an error if franz-go waits for a deleted topic, or has waited for longer than
// it needs to replace a connection while librdkafka reached every leader. franz-go retries both
// forever.
func (s *Sink) probeStall(ctx context.Context, p *stallProbe) error {
	if s.stall.notified.IsZero() || s.health.isThrottled() {
		*p = stallProbe{}
		return nil
	}
	if time.Since(p.last) < stallAfter {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()

	names := slicesx.Map(s.wide.used, (*wideTopic).Name)
	described := s.admin.describeTopics(ctx, names)
	for i, t := range s.wide.used {
		// A topic without acknowledgements may be too new for the broker that has responded.
		written := slices.ContainsFunc(t.AckedEndOffsets(), func(end int64) bool { return end > 0 })
		if written && isUnknownTopic(described[i].err) {
			return s.admin.topicDeletedFault(t.Name(), described[i].err)
		}
	}

	found, err := s.FetchTopics(ctx, names)
	reached := err == nil && !slices.ContainsFunc(found, func(t sink.Topic) bool { return slices.Contains(t.Ends, -1) }) &&
		!slices.ContainsFunc(described, description.lacksReplicas)
	p.last = time.Now()
	if !reached {
		p.reachedSince = time.Time{}
		return nil
	}

	if p.reachedSince.IsZero() {
		p.reachedSince = p.last
	}
	if p.last.Sub(p.reachedSince) <= s.wide.cfg.Timeout+stallAfter {
		return nil
	}

	cause := errors.New("it got no acknowledgement from brokers that librdkafka reaches")
	if last := s.window.getLastError(); last != nil {
		cause = fmt.Errorf("%w: %w", cause, last)
	}
	return s.fallBack(cause)
}

// lacksReplicas reports whether a partition has no majority of in-sync replicas, which is the usual
// min.insync.replicas. Reading that setting would need another ACL.
func (d description) lacksReplicas() bool {
	return slices.ContainsFunc(d.Partitions, func(p ck.TopicPartitionInfo) bool { return 2*len(p.Isr) <= len(p.Replicas) })
}

// wideDeliveryFault returns the error for a record that franz-go has failed to deliver. explained
// is the error that librdkafka would give for it.
func (s *Sink) wideDeliveryFault(refused *deliveryError, explained error) error {
	if rdkafka.IsCode(refused, ck.ErrOffsetOutOfRange, ck.ErrUnknownTopicID) {
		return explained // the topic was truncated or recreated
	}
	if isTooLarge(refused) && kafkasync.ClassOf(explained) == kafkasync.Retry {
		return explained // librdkafka's batches would be as large
	}

	retry := s.fallBack(refused)
	// Only librdkafka stops a pipeline: the brokers may accept the same records from it.
	if fault, ok := errors.AsType[*kafkasync.Fault](explained); ok && fault.Class != kafkasync.Stop {
		return explained
	}
	return retry
}

// fallBack makes the next Sinks use only librdkafka for a while. This Sink must not resend the
// records, because franz-go's requests may still arrive, and they would be out of order.
func (s *Sink) fallBack(cause error) error {
	cause = fmt.Errorf("franz-go has failed: %w", cause)
	duration := s.health.fallBack(cause)
	s.log.Warn(whatFallback, "for", duration.Round(time.Second).String(), "err", cause)

	return &kafkasync.Fault{Class: kafkasync.Retry, What: "the Kafka producer failed and is being replaced", Err: cause}
}
