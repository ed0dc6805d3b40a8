package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// The limits of a request. Only a single document may exceed maxBytes. nginx accepts 1 MB by
// default.
const (
	maxDocuments = 500
	maxBytes     = 900_000
)

// request is the body of a request. Exactly one of its last three fields is set. A dry-run document
// has its own field, Try, so that a receiver without support for dry runs stores nothing.
type request struct {
	Store        string `json:"store"`
	Installation string `json:"installation,omitzero"`
	Replaces     string `json:"replaces,omitzero"` // the owner from which the sender takes over

	Generation  string  `json:"fill,omitzero"`
	Write       []entry `json:"write,omitzero"`
	DeleteOlder *int64  `json:"delete_older,omitzero"`
	Try         []entry `json:"try,omitzero"`
}

// entry is a document in a request.
type entry struct {
	ID       string          `json:"id"`
	Version  int64           `json:"version"`
	Document json.RawMessage `json:"document"` // null deletes the document
}

// size estimates the entry's size in a request, in bytes.
func (e entry) size() int { return len(e.ID) + len(e.Document) + 50 }

// documentToEntry converts a document, or returns an error if JSON cannot carry it unchanged.
func documentToEntry(doc target.Document) (entry, error) {
	if !utf8.ValidString(doc.ID) {
		return entry{}, errors.New("the document's id is not valid UTF-8, so the id cannot be sent as JSON")
	}
	return entry{doc.ID, doc.Version, doc.Body}, nil
}

// Write implements target.Writer.
func (r *receiver) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	rejected := map[string]error{}
	var entries []entry
	for _, doc := range docs {
		if e, err := documentToEntry(doc); err != nil {
			rejected[doc.ID] = err
		} else {
			entries = append(entries, e)
		}
	}

	for len(entries) > 0 {
		n := 1
		for size := entries[0].size(); n < min(len(entries), maxDocuments) && size+entries[n].size() <= maxBytes; n++ {
			size += entries[n].size()
		}

		if err := r.write(ctx, generation, entries[:n], rejected); err != nil {
			return nil, err
		}
		entries = entries[n:]
	}
	return rejected, nil
}

// write sends documents, in halves if they are too large for the receiver, and adds those that the
// receiver rejects to rejected.
func (r *receiver) write(ctx context.Context, generation string, entries []entry, rejected map[string]error) error {
	reasons, err := r.send(ctx, request{Generation: generation, Write: entries})
	switch half := len(entries) / 2; {
	case !errors.Is(err, errTooLarge):
		for id, reason := range reasons {
			rejected[id] = target.ContentError{Err: r.rejectionError(reason)}
		}
		return err
	case half == 0:
		err = fmt.Errorf("the document has %d bytes: %w", len(entries[0].Document), err)
		rejected[entries[0].ID] = target.ContentError{Err: err}
		return nil
	default:
		if err := r.write(ctx, generation, entries[:half], rejected); err != nil {
			return err
		}
		return r.write(ctx, generation, entries[half:], rejected)
	}
}

// DeleteBelowVersion implements target.Writer.
func (r *receiver) DeleteBelowVersion(ctx context.Context, generation string, version int64) error {
	began := time.Now()
	_, err := r.send(ctx, request{Generation: generation, DeleteOlder: &version})

	r.lastSweep.Store(int64(time.Since(began)))
	return err
}

// timeoutOf returns how long a request may take. For delete_older, the receiver may have to scan
// all documents. That timeout still starts low, so that a silent connection is given up soon.
func (r *receiver) timeoutOf(req *request) time.Duration {
	if req.DeleteOlder == nil {
		return timeout
	}
	return min(max(timeout, 2*time.Duration(r.lastSweep.Load())), maxSweepTimeout)
}

// TryWrite implements target.Writer. It sends doc as a dry run, which the receiver may reject but
// must not store. If doc has no body, the request is empty, and tests only the URL and the token.
func (r *receiver) TryWrite(ctx context.Context, doc target.Document) error {
	entries := []entry{}
	if doc.Body != nil {
		e, err := documentToEntry(doc)
		if err != nil {
			return err
		}
		entries = append(entries, e)
	}

	reasons, err := r.send(ctx, request{Try: entries})
	if reason, rejected := reasons[doc.ID]; rejected {
		return r.rejectionError(reason)
	}
	if doc.Body == nil && errors.As(err, new(otherOwnerError)) { // the receiver works; ListOwners reports its owner
		return nil
	}
	return err
}

func (r *receiver) rejectionError(reason string) error {
	return fmt.Errorf("%s rejects the document: %s", r.host, truncateToOneLine(reason, 1000))
}

// sendOnce encodes and sends a request, and returns the reasons for the documents that the receiver
// rejects.
func (r *receiver) sendOnce(ctx context.Context, req request) (map[string]string, error) {
	req.Store = r.store
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetEscapeHTML(false) // a document keeps its bytes, and so its size
	if err := encoder.Encode(req); err != nil {
		return nil, fmt.Errorf("encoding a request for %s: %w", r.host, err)
	}

	reasons, err := r.post(ctx, body.Bytes(), r.timeoutOf(&req))
	sent := slices.Concat(req.Write, req.Try)
	for id := range reasons {
		// A rejected ID that was not sent means that the receiver formats IDs differently. Fail, or
		// the document that the receiver meant to reject would count as stored.
		if !slices.ContainsFunc(sent, func(e entry) bool { return e.ID == id }) {
			return nil, r.protocolError("rejects a document whose id was not in the request", id)
		}
	}
	return reasons, err
}
