package consumer

import (
	"errors"
	"fmt"

	"github.com/kafkasync/kafkasync"
)

// failure is the error that Failed returns.
type failure struct {
	message kafkasync.Message
	err     error

	rejected bool // see Rejected
	passable bool // later messages may be handled first
	held     bool // the handler was not called for the message
}

// verdict says what has failed in a batch's last attempt, from the most to the least.
type verdict int

const (
	batchFailed    verdict = iota // or there was no attempt yet
	messagesFailed                // and the later ones must wait
	inDoubt                       // rows of a Sync, but perhaps because of an outage
	rowsFailed                    // of a Sync or an OnChange, to which the order of rows means nothing
)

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
	return &failure{message: msg, err: err}
}

// Rejected is Failed for a failure that no retry can cure, such as a document that the destination
// refuses. The message goes to Config.DeadLetters at once. Without a dead-letter topic, it is
// retried like any other failed message.
func Rejected(msg kafkasync.Message, err error) error {
	if err == nil {
		err = errors.New("the handler called consumer.Rejected with a nil error")
	}
	return &failure{message: msg, err: err, rejected: true}
}

// markPassable lets later messages pass the failed ones of err, which it returns.
func markPassable(err error) error {
	for _, f := range failedMessages(err) {
		f.passable = true
	}
	return err
}

func (f *failure) Error() string {
	return fmt.Sprintf("message at offset %d of partition %d of topic %s: %s",
		f.message.Offset, f.message.Partition, f.message.Topic, f.err)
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
		// The rows of a sweep share a message, which is rejected only if all of their failures are.
		if other := found[e.message.Offset]; other == nil || !e.rejected {
			found[e.message.Offset] = e
		}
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

	b.verdict = rowsFailed
	for i := range failed {
		b.countFailure(&failed[i], failures[failed[i].Offset])
	}
	b.pending = failed
	return err
}

func (b *batch) countFailure(m *kafkasync.Message, f *failure) {
	counted := messageFailure{times: b.failureOf(m).times + 1, err: f.err, rejected: f.rejected}

	switch {
	case !f.passable:
		b.verdict = messagesFailed
	case f.held:
		counted = messageFailure{times: counted.times - 1, err: f.err}
	case errors.As(f.err, new(*unprovenError)):
		counted.times--
		b.verdict = min(b.verdict, inDoubt)
	}
	b.failuresByOffset[b.oldestOffset(m)] = counted
}

// failureOf returns the failures of m, and of the messages that it has replaced.
func (b *batch) failureOf(m *kafkasync.Message) messageFailure {
	return b.failuresByOffset[b.oldestOffset(m)]
}
