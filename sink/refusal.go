package sink

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
)

// ErrMayNotCreate says that a topic is missing, and that the config file forbids creating it.
var ErrMayNotCreate = errors.New("the topic may not be created")

// RefusedTopicsError says that Kafka does not create or describe some topics. It stands for the
// fault of the first one.
type RefusedTopicsError struct {
	ByTopic map[string]*kafkasync.Fault
}

// RefuseTopics returns a *RefusedTopicsError, or nil if there is no topic.
func RefuseTopics(byTopic map[string]*kafkasync.Fault) error {
	if len(byTopic) == 0 {
		return nil
	}
	return &RefusedTopicsError{byTopic}
}

// RefusedTopics returns the topics of the *RefusedTopicsError in err's chain, or nil.
func RefusedTopics(err error) map[string]*kafkasync.Fault {
	if refused, ok := errors.AsType[*RefusedTopicsError](err); ok {
		return refused.ByTopic
	}
	return nil
}

// Error returns the text of the first topic's fault.
func (e *RefusedTopicsError) Error() string { return e.Unwrap().Error() }

// Unwrap returns the first topic's fault.
func (e *RefusedTopicsError) Unwrap() error {
	return e.ByTopic[slices.Min(slices.Collect(maps.Keys(e.ByTopic)))]
}

// PartialError is the error of a Publish that has stopped at a refused message. The messages before
// that one are durable, none after it was sent, and the Sink is still usable.
type PartialError struct {
	Durable int   // the index of the refused message
	Err     error // has a *RefusedError in its chain
}

// Error returns the text of Err.
func (e *PartialError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *PartialError) Unwrap() error { return e.Err }

// RefusedError is in the chain of an error of Publish if a topic refuses certain messages, however
// often they are sent. It describes those messages, because a broker does not name the record.
type RefusedError struct {
	Topic    string
	MinBytes int  // see RowBytes; 0 if the size is not the reason
	Keyless  bool // only messages without a key are refused
	Err      error
}

// Error returns the text of Err.
func (e *RefusedError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *RefusedError) Unwrap() error { return e.Err }

// RowBytes returns the size of the parts of a message that depend on its row.
func RowBytes(m *kafkasync.Message) int { return len(m.Key) + len(m.Value) + len(m.Changes) }

// Covers reports whether m is among the refused messages.
func (e *RefusedError) Covers(m *kafkasync.Message) bool {
	return m.Topic == e.Topic && RowBytes(m) >= e.MinBytes && (!e.Keyless || m.Key == nil)
}

// refusalLifetime is how long a refusal is believed. An operator may have raised the topic's limit.
const refusalLifetime = 10 * time.Minute

// Refusals remembers which messages were refused, so that the caller of Publish can leave them
// out from then on. The zero value is ready to use, and safe for concurrent use.
type Refusals struct {
	mu  sync.Mutex
	all []refusal // replaced, never modified
}

type refusal struct {
	*RefusedError

	why string
	at  time.Time
}

// Add remembers the refusal in an error of Publish, and reports whether there is one.
func (r *Refusals) Add(err error) bool {
	refused, ok := errors.AsType[*RefusedError](err)
	if !ok {
		return false
	}
	_, fault := kafkasync.FaultOf(err)

	r.mu.Lock()
	defer r.mu.Unlock()

	// Otherwise rows of descending sizes would each add a pass to Filter.
	isImplied := func(old refusal) bool {
		return old.Topic == refused.Topic && old.Keyless == refused.Keyless && old.MinBytes >= refused.MinBytes
	}
	r.all = append(slices.DeleteFunc(slices.Clone(r.all), isImplied), refusal{refused, fault.What, time.Now()})
	return true
}

// Filter removes the refused messages from msgs, in place, and calls removed for each of them.
func (r *Refusals) Filter(msgs []kafkasync.Message, removed func(m *kafkasync.Message, why string)) []kafkasync.Message {
	r.mu.Lock()
	all := r.all
	r.mu.Unlock()

	for _, one := range all {
		kept := msgs[:0]
		for i := range msgs {
			if one.Covers(&msgs[i]) {
				removed(&msgs[i], one.why)
			} else {
				kept = append(kept, msgs[i])
			}
		}
		msgs = kept
	}
	return msgs
}

// Expire forgets old refusals. Call it only after progress was stored. Otherwise a caller that
// needs long to reach a refused message again would never get past it.
func (r *Refusals) Expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all = slices.DeleteFunc(slices.Clone(r.all), func(one refusal) bool { return time.Since(one.at) > refusalLifetime })
}
