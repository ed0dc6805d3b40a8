package consumer

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
)

// sendDeadLetters sends undecodable records, and the messages that get no further retry, to the
// dead-letter topic. Once Kafka acknowledges them, they are removed from the batch.
//
// err is the error of the last attempt to handle the batch. sendDeadLetters returns nil if the
// batch is now empty, and otherwise err, together with any error from sending.
func (w *worker) sendDeadLetters(ctx context.Context, p *partition, b *batch, err error) error {
	_ = w.letters.catchUp(ctx) // at worst, an open row gets its retries again
	isDead := w.isHopeless
	if w.traits.isOnChange() {
		isDead = w.chooseDeadChanges(ctx, b)
	}

	var letters []broker.Record
	for i := range b.undecodable {
		one := &b.undecodable[i]
		original := broker.Record{Key: one.message.Key, Value: one.message.Value, Headers: one.headers}
		letters = append(letters, w.buildDeadLetter(p, one.message.Offset, original, messageFailure{err: one.err}))
	}

	var dead, retried []kafkasync.Message
	for _, m := range b.pending {
		failed := b.failureOf(&m)
		if !isDead(&m, failed) {
			retried = append(retried, m)
			continue
		}

		dead = append(dead, m)
		letter := w.deadLetterOf(p, m, failed)
		if !w.traits.isSync || !w.letters.postponeIfRepeat(&m, letter) {
			letters = append(letters, letter)
		}
	}

	buried := len(b.undecodable) + len(dead)
	if buried == 0 {
		return err
	}

	if sending := w.letters.send(ctx, letters); sending != nil {
		return fmt.Errorf("sending %d messages to the dead-letter topic %s: %w; the messages had failed with: %w",
			len(letters), w.cfg.DeadLetters, sending, err)
	}
	for i := range dead {
		w.openRows.NoteLetter(w.openRows.RowOf(&dead[i]))
	}

	w.log.ErrorContext(ctx, "failed messages were sent to the dead-letter topic", "dead_letters", w.cfg.DeadLetters,
		"count", buried, "err", err)
	w.status.update(func(s *status) { s.totals.Buried += int64(buried) })

	b.undecodable = nil
	b.pending = retried
	if len(b.pending) == 0 {
		return nil
	}
	return err
}

// isHopeless reports whether a message gets no further retry. A row that is open has had its
// retries, which its delay message and every rebuild would otherwise repeat.
func (w *worker) isHopeless(m *kafkasync.Message, failed messageFailure) bool {
	return failed.rejected || failed.times > w.cfg.Retries || failed.times > 0 && w.openRows.IsOpen(w.openRows.RowOf(m))
}

func (w *worker) deadLetterOf(p *partition, m kafkasync.Message, failed messageFailure) broker.Record {
	if w.traits.isOnChange() {
		m.For = w.cfg.Name // a redrive must not repeat the effects of other consumers
	}
	return deadletter.ForChange(w.buildDeadLetter(p, m.Offset, recordOf(&m), failed), w.openRows.ChangeID(&m))
}

func recordOf(m *kafkasync.Message) broker.Record {
	headers, _ := m.AppendHeaders(nil, nil)
	return broker.Record{Key: m.Key, Value: m.Value, Headers: headers}
}

func (w *worker) buildDeadLetter(p *partition, offset int64, original broker.Record, failed messageFailure) broker.Record {
	return deadletter.Annotate(original, [][2]string{
		{deadletter.HeaderConsumer, w.cfg.Name},
		{deadletter.HeaderTopic, p.Topic},
		{deadletter.HeaderPartition, strconv.Itoa(int(p.Number))},
		{deadletter.HeaderOffset, strconv.FormatInt(offset, 10)},
		{deadletter.HeaderAttempts, strconv.Itoa(failed.times)},
		{deadletter.HeaderAt, strconv.FormatInt(time.Now().UnixMilli(), 10)},
		{deadletter.HeaderError, deadletter.ErrorText(failed.err)},
	}...)
}
