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
