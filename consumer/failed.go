package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
)

// failure is the error that Failed returns.
type failure struct {
	message kafkasync.Message
	err     error
}

// Failed returns an error that marks one message of a batch as failed. By returning it, or several
// of them joined with errors.Join, a handler reports that all other messages of the batch
// succeeded. Only the marked messages are retried, and after Config.Retries they go to
// Config.DeadLetters, if it is set. The other messages are redelivered only if the process restarts
// or the partition moves before the marked messages are done.
//
// If the handler's error also contains an error that does not come from Failed, the whole batch is
// retried.
func Failed(msg kafkasync.Message, err error) error {
	if err == nil {
		err = errors.New("the handler called consumer.Failed with a nil error")
	}
	return &failure{msg, err}
}

func (f *failure) Error() string {
	return fmt.Sprintf("message at offset %d of partition %d of topic %s: %s", f.message.Offset, f.message.Partition, f.message.Topic, f.err)
}

func (f *failure) Unwrap() error { return f.err }

// failedMessages extracts from err the per-message errors (see Failed), keyed by message offset. It
// returns nil if err contains any other error.
func failedMessages(err error) map[int64]*failure {
	found := map[int64]*failure{}
	if !collectFailures(err, found) {
		return nil
	}
	return found
}

// collectFailures walks the error tree of err, and adds each error that came from Failed to the map
// found. It returns false if the tree also contains any other error.
func collectFailures(err error, found map[int64]*failure) bool {
	switch e := err.(type) { //nolint:errorlint // each layer is looked at by itself
	case *failure:
		found[e.message.Offset] = e
		return true
	case interface{ Unwrap() error }:
		inner := e.Unwrap()
		return inner != nil && collectFailures(inner, found)
	case interface{ Unwrap() []error }:
		all := e.Unwrap()
		for _, one := range all {
			if !collectFailures(one, found) {
				return false
			}
		}
		return len(all) > 0
	default:
		return false
	}
}

// keepOnlyFailedMessages removes all messages from the batch except those that err marks as failed,
// and counts their failures. If err contains any error that did not come from Failed, all messages
// stay. It returns the error to report.
func (b *batch) keepOnlyFailedMessages(err error) error {
	failures := failedMessages(err)
	if failures == nil {
		return err
	}
	var failed []kafkasync.Message
	for _, m := range b.pending {
		if f := failures[m.Offset]; f != nil && f.message.Topic == m.Topic && f.message.Partition == m.Partition {
			failed = append(failed, m)
		}
	}
	if len(failed) != len(failures) {
		return fmt.Errorf("retrying the whole batch, because the handler called consumer.Failed for a message outside the batch: %w", err)
	}
	if b.failuresByOffset == nil {
		b.failuresByOffset = map[int64]messageFailure{}
	}
	for _, m := range failed {
		b.failuresByOffset[m.Offset] = messageFailure{b.failuresByOffset[m.Offset].times + 1, failures[m.Offset].err}
	}
	b.pending = failed
	return err
}

// The headers that are added to a message when it is sent to the dead-letter topic.
const (
	deadPrefix    = "dead-"
	deadConsumer  = deadPrefix + "consumer"  // Config.Name
	deadTopic     = deadPrefix + "topic"     // the message's topic
	deadPartition = deadPrefix + "partition" // the message's partition in that topic
	deadOffset    = deadPrefix + "offset"    // the message's offset in that partition
	deadAttempts  = deadPrefix + "attempts"  // handler failures; 0 if the record was undecodable
	deadAt        = deadPrefix + "at"        // when it was dead-lettered, in Unix milliseconds
	deadError     = deadPrefix + "error"     // the error of the last attempt
)

// maxErrorTextBytes is the maximum length of the error text in a dead letter's header, in bytes.
const maxErrorTextBytes = 2000

// sendDeadLetters sends undecodable records, and messages that have failed more than Config.Retries
// times, to the dead-letter topic. Once Kafka acknowledges them, they are removed from the batch.
//
// err is the error of the last attempt to handle the batch. sendDeadLetters returns nil if the
// batch is now empty, and otherwise err, together with any error from sending.
func (w *worker) sendDeadLetters(ctx context.Context, b *batch, err error) error {
	var letters []broker.Record
	for i := range b.undecodable {
		one := &b.undecodable[i]
		letters = append(letters, w.buildDeadLetter(&one.message, one.headers, 0, one.err))
	}
	for i := range b.pending {
		m := &b.pending[i]
		if mark := b.failuresByOffset[m.Offset]; mark.times > w.cfg.Retries {
			headers, _ := m.AppendHeaders(nil, nil)
			letters = append(letters, w.buildDeadLetter(m, headers, mark.times, mark.err))
		}
	}
	if len(letters) == 0 {
		return err
	}
	if sending := w.deadLetterSender.Send(ctx, letters); sending != nil {
		return fmt.Errorf("sending %d messages to the dead-letter topic %s: %w; the messages had failed with: %w", len(letters), w.cfg.DeadLetters, sending, err)
	}
	w.log.ErrorContext(ctx, "failed messages were sent to the dead-letter topic", "dead_letters", w.cfg.DeadLetters,
		"count", len(letters), "err", err)
	w.status.update(func(s *status) { s.totals.Buried += int64(len(letters)) })
	b.undecodable = nil
	b.pending = slices.DeleteFunc(b.pending, func(m kafkasync.Message) bool { return b.failuresByOffset[m.Offset].times > w.cfg.Retries })
	if len(b.pending) == 0 {
		return nil
	}
	return err
}

func (w *worker) buildDeadLetter(m *kafkasync.Message, headers []kafkasync.Header, attempts int, cause error) broker.Record {
	// Drop any old dead-* headers: a tool may have copied the message from a dead-letter topic.
	l := broker.Record{Key: m.Key, Value: m.Value, Headers: slices.DeleteFunc(headers, func(h kafkasync.Header) bool { return strings.HasPrefix(h.Key, deadPrefix) })}
	text := strings.ToValidUTF8(cause.Error(), "?")
	if len(text) > maxErrorTextBytes {
		text = strings.ToValidUTF8(text[:maxErrorTextBytes], "")
	}
	for _, h := range [][2]string{
		{deadConsumer, w.cfg.Name},
		{deadTopic, m.Topic},
		{deadPartition, strconv.Itoa(int(m.Partition))},
		{deadOffset, strconv.FormatInt(m.Offset, 10)},
		{deadAttempts, strconv.Itoa(attempts)},
		{deadAt, strconv.FormatInt(time.Now().UnixMilli(), 10)},
		{deadError, text},
	} {
		l.Headers = append(l.Headers, kafkasync.Header{Key: h[0], Value: []byte(h[1])})
	}
	return l
}
