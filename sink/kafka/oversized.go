package kafka

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
)

// A refusal among other records ends the Sink, because nobody knows which of them have arrived. So
// a message that may be too large is sent while nothing else is in flight. Its refusal then harms
// nothing: librdkafka starts a new producer epoch, and the caller continues behind the message.
//
// A message may be too large if it is larger than all that its topic has accepted from this Sink.
// That is rare, even if all messages are large. Reading the topic's limit instead would need
// another ACL, and would say nothing about a message that compresses.

// surelyAcceptedBytes is below any limit that is met in practice.
const surelyAcceptedBytes = 16 << 10

// nextUnproven returns the index of the first message that may be too large, or len(msgs).
func (s *Sink) nextUnproven(msgs []kafkasync.Message) int {
	for i := range msgs {
		m := &msgs[i]
		size := sink.RowBytes(m)
		if size > surelyAcceptedBytes && size > s.largestAccepted[m.Topic] && m.Op != kafkasync.Truncated {
			return i
		}
	}
	return len(msgs)
}

// publishAlone publishes the message at an index. All messages before it must be durable.
func (s *Sink) publishAlone(ctx context.Context, msgs []kafkasync.Message, at int) error {
	m := &msgs[at]
	err := s.publish(ctx, msgs[at:at+1])
	if err == nil {
		s.largestAccepted[m.Topic] = sink.RowBytes(m)
		return nil
	}

	if refused, ok := errors.AsType[*deliveryError](err); ok && isTooLarge(err) {
		s.window.forgetOnlyRecord()
		err = s.tooLargeFault(refused.err, m)
	}
	if errors.As(err, new(*sink.RefusedError)) { // librdkafka refuses some without sending them
		return &sink.PartialError{Durable: at, Err: err}
	}
	return s.fail(err, msgs[at:at+1])
}
