package target

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// ErrDataLost means that a target has lost data that was written to it. The store then starts a
// reindex.
var ErrDataLost = errors.New("the store's documents were deleted or restored from a backup")

// DamageError is ErrDataLost with another cause than a deletion or a backup.
type DamageError struct{ Why string }

func (e DamageError) Error() string { return e.Why }

// Is makes the store start a reindex.
func (DamageError) Is(other error) bool { return other == ErrDataLost }

// ContentError is the reason for a rejection that the document's content has caused, so that the
// same write would fail again. The store then removes the document's old copy. Any other rejection,
// as by an overloaded model, leaves that copy alone.
type ContentError struct{ Err error }

func (e ContentError) Error() string { return e.Err.Error() }

func (e ContentError) Unwrap() error { return e.Err }

// IsContentError reports whether the reason for a rejection is a ContentError.
func IsContentError(why error) bool { return errors.As(why, new(ContentError)) }

// OutageError means that the target would refuse any document, as a blocked index does. The store
// retries, without looking for a document that has caused the error.
type OutageError struct{ Err error }

func (e OutageError) Error() string { return e.Err.Error() }

func (e OutageError) Unwrap() error { return e.Err }

// UnavailableError means that the part of a target that holds some documents is down, such as one
// shard. The store postpones these documents, and sends the others of the request again.
type UnavailableError struct {
	IDs map[string]bool
	Err error // of the first document
}

func (e *UnavailableError) Error() string { return e.Err.Error() }

func (e *UnavailableError) Unwrap() error { return e.Err }

// Add adds a document, and the error that the target has returned for it.
func (e *UnavailableError) Add(id string, err error) {
	if e.IDs == nil {
		e.IDs = map[string]bool{}
		e.Err = err
	}
	e.IDs[id] = true
}

// OrNil returns e, or nil if it has no documents.
func (e *UnavailableError) OrNil() error {
	if len(e.IDs) == 0 {
		return nil
	}
	return e
}

// AliasConflictError is a Switcher's error if another index holds an alias that a generation
// should have. The other fields are those of record.AliasConflict.
type AliasConflictError struct {
	*kafkasync.Fault

	Effect    string
	Displaced bool
	// Resolve moves the alias atomically. Only Switcher.Watch sets it.
	Resolve func(ctx context.Context) error
}

// Unwrap returns the Fault.
func (e AliasConflictError) Unwrap() error { return e.Fault }

// ErrQueryColumns marks an error of a target that the query or the source database has caused.
var ErrQueryColumns = errors.New("reading the columns of the query")

// FixReindexing is the remedy for an error that the running reindex will resolve.
const FixReindexing = record.FixReindexing

// OverloadError means that the target asks for fewer or smaller requests.
type OverloadError struct {
	Err   error
	Pause time.Duration
}

func (e OverloadError) Error() string { return e.Err.Error() }

func (e OverloadError) Unwrap() error { return e.Err }

// minOverloadPause and maxOverloadPause bound the pause that Retry-After asks for.
const (
	minOverloadPause = time.Second
	maxOverloadPause = 5 * time.Minute
)

// WithHTTPStatus returns err, the error for a response. If the status is 429 or 503, the result
// makes the store pause its writes. header may be nil.
func WithHTTPStatus(err error, status int, header http.Header) error {
	if err == nil || status != http.StatusTooManyRequests && status != http.StatusServiceUnavailable {
		return err
	}
	return OverloadError{err, max(RetryAfter(header, maxOverloadPause), minOverloadPause)}
}

// RetryAfter returns the delay that a response asks for, up to limit.
func RetryAfter(header http.Header, limit time.Duration) time.Duration {
	value := header.Get("Retry-After")
	if at, err := http.ParseTime(value); err == nil {
		return min(time.Until(at), limit)
	}
	if seconds, err := strconv.ParseFloat(value, 64); err == nil && seconds > 0 {
		return time.Duration(min(seconds, limit.Seconds()) * float64(time.Second))
	}
	return 0
}

// UnavailableIDs returns the documents of an UnavailableError; nil for any other error.
func UnavailableIDs(err error) map[string]bool {
	if down, ok := errors.AsType[*UnavailableError](err); ok {
		return down.IDs
	}
	return nil
}

// NewerGenerationError is the error of a write that a newer generation has fenced off. subject
// begins the sentence, as in "the table belongs". advice says how two stores may share the target.
func NewerGenerationError(subject, newer, own, advice string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("%s to a newer reindex (fill %s); this process is still writing for an older reindex (fill %s)", subject, newer, own),
		Fix:   "if a new config file is being rolled out, wait; otherwise two stores probably " + advice + ", and run 'kafkasync store rebuild'",
	}
}
