package opensearch

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"math"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/rowid"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

var _ consumer.Destination[int, struct{}, json.RawMessage] = (*Index[int, struct{}])(nil)

// listed is a document of a listing.
type listed[K comparable] struct {
	id         K
	documentID string
	source     json.RawMessage
}

// list yields the pages of a listing, which may be empty. Only one with sources needs the mapping.
func (ix *Index[K, Row]) list(ctx context.Context, l engine.Listing, mapping field) iter.Seq2[[]listed[K], error] {
	l.Index = ix.cfg.Index
	l.VersionField = versionField

	return func(yield func([]listed[K], error) bool) {
		for cursor := ""; ; {
			var page []listed[K]
			var next string
			err := withVectors(mapping, func(parameter string) (err error) {
				l.Parameter = parameter
				page, next, err = ix.listPage(ctx, l, cursor)
				return err
			})

			if !yield(page, err) || next == "" {
				return
			}
			cursor = next
		}
	}
}

func (ix *Index[K, Row]) listPage(ctx context.Context, l engine.Listing, cursor string) (page []listed[K], next string, err error) {
	hits, next, err := ix.client.List(ctx, l, cursor)
	if err != nil {
		return nil, "", err
	}

	page = make([]listed[K], len(hits))
	for i := range hits {
		id, err := ix.rowID(hits[i].ID)
		if err != nil {
			return nil, "", err
		}
		page[i] = listed[K]{id, hits[i].ID, hits[i].Source}
	}
	return page, next, nil
}

// enoughStaleIDs is the number of ids after which Stale returns. Each call costs an index refresh.
const enoughStaleIDs = 5000

// Stale is for consumer.Sync. It returns a few thousand of the ids whose documents have a lower
// version than the argument, or none.
func (ix *Index[K, Row]) Stale(ctx context.Context, version int64) (ids []K, _ error) {
	if err := ix.prepare(ctx); err != nil {
		return nil, err
	}

	for page, err := range ix.list(ctx, engine.Listing{Below: version}, field{}) {
		if err != nil {
			return nil, err
		}

		for _, doc := range page {
			ids = append(ids, doc.id)
		}
		if len(ids) >= enoughStaleIDs {
			break
		}
	}
	return ids, nil
}

// Scan is for consumer.Verify. It passes the sources of all documents to visit, a page at a time.
func (ix *Index[K, Row]) Scan(ctx context.Context, visit func(map[K]json.RawMessage) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// The engine fetches the next page while visit loads the rows of this one.
	pages := make(chan map[K]json.RawMessage)
	var listErr error
	go func() {
		defer close(pages)
		listErr = ix.listSources(ctx, pages)
	}()

	for sources := range pages {
		if err := visit(sources); err != nil {
			return err
		}
	}
	return listErr
}

func (ix *Index[K, Row]) listSources(ctx context.Context, pages chan<- map[K]json.RawMessage) error {
	mapping, err := ix.readMapping(ctx)
	if err != nil {
		return err
	}

	for page, err := range ix.list(ctx, engine.Listing{Below: math.MaxInt64, WithSource: true}, mapping) {
		if err != nil {
			return err
		}

		sources := make(map[K]json.RawMessage, len(page))
		for _, doc := range page {
			if doc.source == nil {
				return fmt.Errorf("the index %s cannot be verified, because its mapping disables _source", ix.cfg.Index)
			}
			sources[doc.id] = doc.source
		}

		select {
		case pages <- sources:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Read is for consumer.Verify. It returns the sources of the documents that exist.
func (ix *Index[K, Row]) Read(ctx context.Context, ids []K) (map[K]json.RawMessage, error) {
	mapping, err := ix.readMapping(ctx)
	if err != nil {
		return nil, err
	}

	var docs []engine.Document
	err = withVectors(mapping, func(parameter string) (err error) {
		docs, err = ix.client.MultiGet(ctx, ix.cfg.Index, documentIDs(ids), "?"+parameter)
		return err
	})
	if err != nil {
		return nil, err
	}

	sources := make(map[K]json.RawMessage, len(docs))
	for i := range docs {
		doc := &docs[i]
		if doc.Error.Type != "" {
			return nil, fmt.Errorf("reading the document %s of the index %s: %s", doc.ID, ix.cfg.Index, doc.Error.Text())
		}
		if !doc.Found {
			continue
		}

		id, err := ix.rowID(doc.ID)
		if err != nil {
			return nil, err
		}
		sources[id] = doc.Source
	}
	return sources, nil
}

// HasAll is for consumer.Verify. It reports whether a search finds a document for each id, which
// takes far less than reading the documents.
func (ix *Index[K, Row]) HasAll(ctx context.Context, ids []K) (bool, error) {
	count, err := ix.client.CountOf(ctx, ix.cfg.Index, documentIDs(ids))
	return count == len(ids), err
}

// documentIDs returns "", which no document has, for an id that Upsert rejects.
func documentIDs[K comparable](ids []K) []string {
	return slicesx.Map(ids, func(id K) string {
		key, _ := rowid.Key(id)
		return key
	})
}
