package consumer

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
)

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
		return fmt.Errorf("sending %d messages to the dead-letter topic %s: %w; the messages had failed with: %w",
			len(letters), w.cfg.DeadLetters, sending, err)
	}

	w.log.ErrorContext(ctx, "failed messages were sent to the dead-letter topic", "dead_letters", w.cfg.DeadLetters,
		"count", len(letters), "err", err)
	w.status.update(func(s *status) { s.totals.Buried += int64(len(letters)) })

	b.undecodable = nil
	b.pending = slices.DeleteFunc(b.pending, func(m kafkasync.Message) bool {
		return b.failuresByOffset[m.Offset].times > w.cfg.Retries
	})
	if len(b.pending) == 0 {
		return nil
	}
	return err
}

func (w *worker) buildDeadLetter(m *kafkasync.Message, headers []kafkasync.Header, attempts int, cause error) broker.Record {
	// Drop any old dead-* headers: a tool may have copied the message from a dead-letter topic.
	headers = slices.DeleteFunc(headers, func(h kafkasync.Header) bool { return strings.HasPrefix(h.Key, deadPrefix) })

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
		headers = append(headers, kafkasync.Header{Key: h[0], Value: []byte(h[1])})
	}
	return broker.Record{Key: m.Key, Value: m.Value, Headers: headers}
}
