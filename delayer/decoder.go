package delayer

import (
	"errors"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// decoder turns records into messages.
type decoder struct {
	group.Decoder

	delay time.Duration
	text  string // the delay as written in the header
}

func newDecoder(delay time.Duration) *decoder {
	return &decoder{delay: delay, text: strconv.FormatInt(delay.Milliseconds(), 10)}
}

// decodeIntoChunk decodes a record and appends it to the buffer c, if the record's "delay" header
// equals d.delay. Other records are skipped. A matching record that cannot be resent is also
// skipped, and causes an error.
func (d *decoder) decodeIntoChunk(c *messageChunk, topic string, partition int32, r *group.Record) error {
	c.next = r.Offset + 1

	written := int64(farFutureTimestamp)
	if !r.Written.IsZero() {
		written = min(r.Written.UnixMilli(), farFutureTimestamp)
		c.newest = written
	}

	hasDelay, truncated := d.peekHeaders(r)
	if truncated {
		c.afterTruncate = true
	}
	switch {
	case !hasDelay:
		return nil
	case truncated:
		return errors.New("a truncate message cannot be resent as a delay message")
	}

	c.messages = append(c.messages, waitingMessage{written: written, isLogAppendTime: r.Appended, afterTruncate: c.afterTruncate})
	h := &c.messages[len(c.messages)-1]
	if err := d.decodeHeaders(c, &h.Message, r); err != nil {
		c.messages = c.messages[:len(c.messages)-1]
		return err
	}

	h.Topic = topic
	h.Partition = partition
	h.Offset = r.Offset
	h.Key = r.Key
	h.Value = r.Value
	h.Delayed = d.delay
	c.afterTruncate = false
	return nil
}

// peekHeaders reports whether a record's `delay` header equals this decoder's delay, and
// whether the record is a table truncate. This saves decoding most records, which are already
// resent copies or have another delay.
func (d *decoder) peekHeaders(r *group.Record) (hasDelay, truncated bool) {
	for i := range r.Headers {
		switch h := &r.Headers[i]; string(h.Name) {
		case "delay":
			hasDelay = string(h.Value) == d.text
		case "op":
			truncated = string(h.Value) == "t"
		}
	}
	return hasDelay, truncated
}

func (d *decoder) decodeHeaders(c *messageChunk, m *kafkasync.Message, r *group.Record) error {
	at := len(c.headers)
	err := d.DecodeHeaders(m, r.Headers, func(name string, value []byte) {
		c.headers = append(c.headers, kafkasync.Header{Key: name, Value: value})
	})
	if m.Delayed != 0 {
		err = errors.Join(err, errors.New("the record has both a \"delay\" and a \"delayed\" header"))
	}

	m.Delay = 0 // the delay message has Delayed instead, which the caller sets
	m.Extra = c.headers[at:len(c.headers):len(c.headers)]
	return err
}
