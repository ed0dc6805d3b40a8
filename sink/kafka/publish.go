package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// stallAfter is how long Kafka may acknowledge nothing before Notify is called, if a refusal or
	// a quota explains that. It is also the interval between further calls.
	stallAfter = time.Second
	// unexplainedStallAfter applies instead if Kafka is merely silent.
	unexplainedStallAfter = stallAfter + wait.MaxStall
)

// flushTimeout limits each call to Flush, which cannot be canceled. Publish may therefore take this
// long to notice that its context has ended, or that it may send more bytes.
const flushTimeout = 10 * time.Millisecond

// Publish returns nil once all in-sync replicas have every message. When ctx ends, it returns ctx's
// error within 10 ms; messages in flight may still arrive. While Kafka is unreachable, it waits:
// see Options.Notify.
//
// If a certificate or key file changes during that wait, Publish fails instead. librdkafka reads
// those files only once, so the caller must open a new Sink to use them.
func (s *Sink) Publish(ctx context.Context, msgs []kafkasync.Message) error {
	if s.broken != nil {
		return fmt.Errorf("publishing after the Kafka producer has failed: %w", s.broken)
	}

	for from := 0; ; {
		to := from + s.nextUnproven(msgs[from:])
		if err := s.publish(ctx, msgs[from:to]); err != nil {
			return s.fail(err, msgs[from:to])
		}
		if to == len(msgs) {
			return nil
		}

		if err := s.publishAlone(ctx, msgs, to); err != nil {
			return err
		}
		from = to + 1
	}
}

// fail makes the Sink unusable, and explains why some messages could not be published.
func (s *Sink) fail(err error, msgs []kafkasync.Message) error {
	s.broken = s.explainKafkaError(err, msgs)
	s.wide.close() // or franz-go would keep retrying
	return s.broken
}

func (s *Sink) publish(ctx context.Context, msgs []kafkasync.Message) error {
	s.stall = stall{acked: s.window.acked.Load(), since: time.Now()}
	if err := s.openTopics(ctx, s.unopenedTopics(msgs)); err != nil {
		return err
	}

	producer := s.prepareWideBatch(ctx, msgs)
	s.stall.since = time.Now()
	if producer != nil {
		return s.publishWide(ctx, producer, msgs)
	}

	for i := range msgs {
		if err := s.enqueueMessage(ctx, s.topics[msgs[i].Topic], &msgs[i]); err != nil {
			return err
		}
	}
	return s.flush(ctx)
}

func (s *Sink) enqueueMessage(ctx context.Context, topic *rdkafka.Topic, m *kafkasync.Message) error {
	if m.Op == kafkasync.Truncated {
		return s.sendToAllPartitions(ctx, topic, m)
	}
	return s.enqueueRecord(ctx, topic, rdkafka.PartitionByKey, m)
}

// flush hands the batch to librdkafka, and waits for all its acknowledgements.
func (s *Sink) flush(ctx context.Context) error {
	if err := s.produceBatch(ctx); err != nil {
		return err
	}
	return s.waitForInFlightBytesToDrop(ctx, 0)
}

// sendToAllPartitions sends a table's TRUNCATE message to every partition of the topic. It fetches
// the partition count each time, because earlier records of the table may have gone to a newly
// added partition. The fetch also refreshes librdkafka's metadata, so that librdkafka knows all
// these partitions.
func (s *Sink) sendToAllPartitions(ctx context.Context, topic *rdkafka.Topic, m *kafkasync.Message) error {
	// Hand the earlier records to librdkafka first, which assigns their partitions. The partition
	// count fetched below then includes every partition that got one of those records.
	if err := s.produceBatch(ctx); err != nil {
		return err
	}
	partitions, err := s.awaitPartitionCount(ctx, topic)
	if err != nil {
		return err
	}

	for p := range partitions {
		if err := s.enqueueRecord(ctx, topic, p, m); err != nil {
			return err
		}
	}
	return nil
}

// enqueueRecord adds one record to the batch. If the record would exceed the limit on in-flight
// bytes, enqueueRecord first waits for acknowledgements.
func (s *Sink) enqueueRecord(ctx context.Context, topic *rdkafka.Topic, partition int32, m *kafkasync.Message) error {
	charge := inFlightBytes(m)
	held := s.window.held.Load() + s.batch.memoryBytes
	if held > 0 && held+charge > s.maxInFlightBytes {
		if err := s.produceBatch(ctx); err != nil {
			return err
		}

		// Wait until half of the in-flight limit is free. Otherwise every delivery report would
		// wake this goroutine to send a single record. A record larger than the limit waits until
		// nothing is in flight.
		remaining := max(0, min(s.maxInFlightBytes/2, s.maxInFlightBytes-charge))
		if err := s.waitForInFlightBytesToDrop(ctx, remaining); err != nil {
			return err
		}
	}

	s.batch.add(topic, partition, m, charge)
	if s.batch.full() {
		return s.produceBatch(ctx)
	}
	return nil
}

// produceBatch hands the batch to librdkafka and empties it.
func (s *Sink) produceBatch(ctx context.Context) error {
	b := &s.batch
	defer b.reset()

	for taken := 0; taken < b.records.Len(); {
		if ctx.Err() != nil {
			return fmt.Errorf("publishing: %w", context.Cause(ctx))
		}

		alone := s.window.held.Load() == 0

		// Count the bytes as in flight before Produce, because the goroutine that polls delivery
		// reports may subtract them before Produce returns.
		s.window.held.Add(b.memoryBytes)
		n, err := s.producer.Produce(&b.records, taken)
		taken += n
		b.memoryBytes = b.records.MemoryBytesFrom(taken)
		held := s.window.held.Add(-b.memoryBytes)
		if err == nil {
			return nil
		}

		if errors.Is(err, rdkafka.ErrFirstRecordPending) {
			if held == 0 { // no acknowledgement is pending that the record could wait for
				s.producer.UnblockAllPartitions()
			}
			if err := s.waitForInFlightBytesToDrop(ctx, max(0, held-1)); err != nil {
				return err
			}
			continue
		}

		// If the queue was empty and still reports full, the record is larger than the queue.
		neverFits := alone && n == 0
		if !rdkafka.IsCode(err, ck.ErrQueueFull) || neverFits {
			return s.produceFault(err, b.messages[taken])
		}

		// librdkafka's queue is full (Config.producerProperties sets its size). Wait until Kafka
		// has acknowledged half of the bytes in flight, and then try again.
		if err := s.waitForInFlightBytesToDrop(ctx, held/2); err != nil {
			return err
		}
	}
	return nil
}

// waitForInFlightBytesToDrop blocks until at most maxBytes are in flight, or publishing fails. It
// flushes the records that librdkafka holds back for linger.ms, because no more are added during
// the wait.
func (s *Sink) waitForInFlightBytesToDrop(ctx context.Context, maxBytes int64) error {
	w := s.window
	for {
		// Load the counter of in-flight bytes first, and check for a failure second. A delivery
		// report can both lower the counter and cause a failure, if its offset shows that Kafka's
		// log was truncated. In the opposite order, such a report could arrive between the two
		// steps, and this function would wrongly return nil.
		free := w.held.Load() <= maxBytes
		if err := w.failure(); err != nil {
			return err
		}
		if free {
			s.notifyIfAcksResumed()
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("waiting for Kafka's acknowledgements: %w", context.Cause(ctx))
		}

		// Flush returns true at once if librdkafka has nothing in flight. The polling goroutine may
		// not have subtracted the bytes yet, so wait for its signal rather than spin.
		if s.producer.Flush(flushTimeout) {
			select {
			case <-w.wake:
			case <-time.After(flushTimeout):
			case <-ctx.Done():
			}
		}

		if err := s.checkForStalledAcks(time.Now()); err != nil {
			return err
		}
	}
}

// checkForStalledAcks calls Notify with the reason if Kafka has acknowledged nothing for too long.
// It returns an error instead if the client's certificate or key files have changed, because a new
// client may succeed.
func (s *Sink) checkForStalledAcks(now time.Time) error {
	if acked := s.window.acked.Load(); acked != s.stall.acked {
		s.stall.acked = acked
		s.stall.since = now
		s.notifyIfAcksResumed()
		return nil
	}

	silent := now.Sub(s.stall.since)
	if silent < s.toleratedSilence() || now.Sub(s.stall.notified) < stallAfter {
		return nil
	}

	why := s.noResponseFault(silent)
	if err := s.files.CheckUnchanged(why); err != nil {
		return err
	}
	if s.health.isFallingBack() {
		s.health.resetBackoff()
	}

	s.stall.notified = now
	s.notify(why)
	return nil
}

// toleratedSilence returns how long Kafka may acknowledge nothing before that is reported.
func (s *Sink) toleratedSilence() time.Duration {
	err := s.window.getLastError()
	refused := err != nil && !isTimeout(err)

	if refused || s.health.isThrottled() {
		return stallAfter
	}
	return unexplainedStallAfter
}

// notifyIfAcksResumed calls Notify with nil if a stall was reported, to signal that the stall is
// over.
func (s *Sink) notifyIfAcksResumed() {
	if !s.stall.notified.IsZero() {
		s.stall.notified = time.Time{}
		s.notify(nil)
	}
}

// inFlightBytes estimates how many bytes of memory a message takes while it is in flight.
func inFlightBytes(m *kafkasync.Message) int64 {
	sum := recordOverhead + int64(len(m.Key)+len(m.Value)+len(m.Changes)+len(m.Pipeline)+len(m.Table)+len(m.Installation)+len(m.Pos))
	for i := range m.Extra {
		sum += int64(len(m.Extra[i].Key) + len(m.Extra[i].Value))
	}
	return sum
}
