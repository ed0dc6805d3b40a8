package sink

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
)

// ErrMayNotCreate says that a topic is missing, and that the config file forbids creating it.
var ErrMayNotCreate = errors.New("the topic may not be created")

// RefusedError is in the chain of an error of Publish if a topic refuses certain messages, however
// often they are sent. It describes those messages, because a broker does not name the record.
type RefusedError struct {
	Topic    string
	MinBytes int  // of key and value together; 0 if the size is not the reason
	Keyless  bool // only messages without a key are refused
	Err      error
}

// Error returns the text of Err.
func (e *RefusedError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *RefusedError) Unwrap() error { return e.Err }

// Covers reports whether m is among the refused messages.
func (e *RefusedError) Covers(m *kafkasync.Message) bool {
	return m.Topic == e.Topic && len(m.Key)+len(m.Value) >= e.MinBytes && (!e.Keyless || m.Key == nil)
}

// refusalLifetime is how long a refusal is believed. An operator may have raised the topic's limit.
const refusalLifetime = 10 * time.Minute

// Refusals remembers which messages were refused, so that the caller of Publish can leave them out
// when it starts again with a new Sink. The zero value is ready to use, and safe for concurrent
// use.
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
	r.all = append(slices.Clip(r.all), refusal{refused, fault.What, time.Now()})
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
