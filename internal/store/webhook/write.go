package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/store"
)

// A request has at most so many documents, and more bytes only if it has a single one. nginx takes 1 MB by default.
const (
	maxDocuments = 500
	maxBytes     = 900_000
)

// request is the body of a request. It has one of its last three fields. A try has a field of its own, so that a receiver that knows
// nothing of tries does not store it.
type request struct {
	Store       string  `json:"store"`
	Fill        string  `json:"fill,omitzero"`
	Write       []entry `json:"write,omitzero"`
	DeleteOlder *int64  `json:"delete_older,omitzero"`
	Try         []entry `json:"try,omitzero"`
}

// entry is a document in a request.
type entry struct {
	ID       string          `json:"id"`
	Version  int64           `json:"version"`
	Document json.RawMessage `json:"document"` // null: it is deleted
}

// size returns about how many bytes the entry takes in a request.
func (e entry) size() int { return len(e.ID) + len(e.Document) + 50 }

// entryOf returns an error if a document would not arrive as it is.
func entryOf(doc store.Document) (entry, error) {
	if !utf8.ValidString(doc.ID) {
		return entry{}, errors.New("the document's id is not valid UTF-8, so the id cannot be sent as JSON")
	}
	return entry{doc.ID, doc.Version, doc.Body}, nil
}

// Write implements store.Writer.
func (r *receiver) Write(ctx context.Context, fill string, docs []store.Document) (map[string]error, error) {
	refused := map[string]error{}
	var entries []entry
	for _, doc := range docs {
		if e, err := entryOf(doc); err != nil {
			refused[doc.ID] = err
		} else {
			entries = append(entries, e)
		}
	}
	for len(entries) > 0 {
		n := 1
		for size := entries[0].size(); n < min(len(entries), maxDocuments) && size+entries[n].size() <= maxBytes; n++ {
			size += entries[n].size()
		}
		if err := r.write(ctx, fill, entries[:n], refused); err != nil {
			return nil, err
		}
		entries = entries[n:]
	}
	return refused, nil
}

// write sends documents, in halves if they are too large for the receiver, and adds those that it does not take to refused.
func (r *receiver) write(ctx context.Context, fill string, entries []entry, refused map[string]error) error {
	reasons, err := r.send(ctx, request{Fill: fill, Write: entries})
	switch half := len(entries) / 2; {
	case !errors.Is(err, errTooLarge):
		for id, reason := range reasons {
			refused[id] = r.refusal(reason)
		}
		return err
	case half == 0:
		refused[entries[0].ID] = fmt.Errorf("the document has %d bytes: %w", len(entries[0].Document), err)
		return nil
	default:
		if err := r.write(ctx, fill, entries[:half], refused); err != nil {
			return err
		}
		return r.write(ctx, fill, entries[half:], refused)
	}
}

// DeleteOlder implements store.Writer.
func (r *receiver) DeleteOlder(ctx context.Context, fill string, version int64) error {
	_, err := r.send(ctx, request{Fill: fill, DeleteOlder: &version})
	return err
}

// Try implements store.Writer.
func (r *receiver) Try(ctx context.Context, doc store.Document) error {
	entries := []entry{}
	if doc.Body != nil {
		e, err := entryOf(doc)
		if err != nil {
			return err
		}
		entries = append(entries, e)
	}
	reasons, err := r.send(ctx, request{Try: entries})
	if reason, refused := reasons[doc.ID]; refused {
		return r.refusal(reason)
	}
	return err
}

func (r *receiver) refusal(reason string) error {
	return fmt.Errorf("%s rejects the document: %s", r.host, shorten(reason, 1000))
}

// send sends a request, and returns the reasons of its documents that the receiver refuses.
func (r *receiver) send(ctx context.Context, req request) (map[string]string, error) {
	req.Store = r.store
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetEscapeHTML(false) // a document keeps its bytes, and so its size
	if err := encoder.Encode(req); err != nil {
		return nil, fmt.Errorf("encoding a request for %s: %w", r.host, err)
	}
	reasons, err := r.post(ctx, body.Bytes())
	sent := slices.Concat(req.Write, req.Try)
	for id := range reasons {
		// The receiver spells IDs differently, so the document that it means would count as stored.
		if !slices.ContainsFunc(sent, func(e entry) bool { return e.ID == id }) {
			return nil, r.misunderstood(fmt.Sprintf("rejects the document %q, but the request contained no document with that id", shorten(id, 100)))
		}
	}
	return reasons, err
}
