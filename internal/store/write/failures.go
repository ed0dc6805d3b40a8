package write

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// MaxStrikes and FailingFor say when a document is rejected: it has failed alone for so long,
	// and so often although the target has stored another document since the failure before. In an
	// outage, it stores none. The cause may pass, as a row lock does, so the document is retried.
	MaxStrikes, FailingFor = 4, 30 * time.Second
	// failingReason begins the reason of such a rejection.
	failingReason = "every write of the document fails: "
)

// failures tracks the documents whose requests fail even when they are sent alone.
type failures struct {
	mu     sync.Mutex
	byID   map[string]failure
	stored uint64 // counts the requests that have stored a document
}

type failure struct {
	since          time.Time
	times, strikes int
	stored         uint64 // failures.stored at the last time
}

func mayBeCausedByDocument(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() == nil && !isOverload(err) && !errors.Is(err, target.ErrDataLost) && target.UnavailableIDs(err) == nil
}

func (f *failures) has(id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byID[id].times > 0
}

func (f *failures) recordSuccess(docs []target.Document, rejected map[string]error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range docs {
		delete(f.byID, docs[i].ID)
	}
	// A full target still accepts deletes, and a receiver may skip a delay message as outdated.
	if slices.ContainsFunc(docs, func(d target.Document) bool { return d.Body != nil && !hasDelayMessage(&d) && rejected[d.ID] == nil }) {
		f.stored++
	}
}

func (f *failures) recordFailure(id string) failure {
	f.mu.Lock()
	defer f.mu.Unlock()
	one, known := f.byID[id]
	if !known {
		one.since = time.Now()
		if f.byID == nil || len(f.byID) >= MaxKeys {
			f.byID = map[string]failure{}
		}
	} else if one.stored != f.stored {
		one.strikes++
	}
	one.times, one.stored = one.times+1, f.stored
	f.byID[id] = one
	return one
}

// blame handles the failure of a request with one document. It either adds the document to rejected
// and returns nil, or returns the error to report.
func (w *Writer) blame(id string, err error, rejected map[string]error) error {
	one, known := w.failures.recordFailure(id), w.cfg.state()
	switch why := known.Rejections()[id]; {
	case strings.HasPrefix(why, failingReason):
		rejected[id] = errors.New(why)
	// If many documents fail, a part of the target is down.
	case one.strikes >= MaxStrikes && time.Since(one.since) >= FailingFor && len(known.Refused) < record.MaxListedRejections/2:
		rejected[id] = errors.New(failingReason + kafkasync.Flatten(err).What)
	case one.strikes > 0 || one.times > 1 && !kafkasync.Unreachable(err):
		return fmt.Errorf("writing the document %q: %w", id, err)
	default:
		return err
	}
	return nil
}

// FailingIDs returns the documents that blame has rejected. Retry them every FailingFor.
func FailingIDs(known *record.Generation) (ids []string) {
	for _, r := range known.Refused {
		if strings.HasPrefix(r.Why, failingReason) {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

// IsFailing reports whether the last request with only this document has failed.
func (w *Writer) IsFailing(id string) bool { return w.failures.has(id) }
