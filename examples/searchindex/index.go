package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"github.com/blevesearch/bleve/v2"
	"github.com/blevesearch/bleve/v2/analysis/analyzer/keyword"
	"github.com/blevesearch/bleve/v2/mapping"

	"github.com/kafkasync/kafkasync/consumer"
)

// index is a bleve index in which an older version of a row never replaces a newer one. A deleted
// row leaves a tombstone that has only a version, and that no search finds.
type index struct {
	bleve bleve.Index
	// held from reading versions until writing, because partitions are handled concurrently
	mu sync.Mutex
}

// document is a row in the index.
type document struct {
	Product *product `json:"product"` // nil if the row was deleted
	Version float64  `json:"version"` // exact up to 2^53, which a version reaches in the year 2112
}

func openIndex(path string) (*index, error) {
	opened, err := bleve.Open(path)
	if errors.Is(err, bleve.ErrorIndexPathDoesNotExist) {
		opened, err = bleve.New(path, newIndexMapping())
	}
	if err != nil {
		return nil, fmt.Errorf("opening the index %q: %w", path, err)
	}
	return &index{bleve: opened}, nil
}

func newIndexMapping() mapping.IndexMapping {
	price := bleve.NewTextFieldMapping()
	price.Analyzer = keyword.Name // index the whole value, without tokenizing
	price.IncludeInAll = false

	row := bleve.NewDocumentMapping()
	row.AddFieldMappingsAt("name", bleve.NewTextFieldMapping())
	row.AddFieldMappingsAt("price", price)
	row.AddFieldMappingsAt("category", bleve.NewTextFieldMapping())
	row.AddFieldMappingsAt("variants", bleve.NewTextFieldMapping())

	m := bleve.NewIndexMapping()
	m.DefaultMapping.AddSubDocumentMapping("product", row)
	m.DefaultMapping.AddFieldMappingsAt("version", bleve.NewNumericFieldMapping())
	return m
}

func (ix *index) upsert(ctx context.Context, found []consumer.Item[int64, product]) error {
	docs := make(map[string]document, len(found))
	for _, item := range found {
		docs[key(item.ID)] = document{&item.Row, float64(item.Version)}
	}
	return ix.write(ctx, docs)
}

func (ix *index) remove(ctx context.Context, missing []consumer.Ref[int64]) error {
	docs := make(map[string]document, len(missing))
	for _, ref := range missing {
		docs[key(ref.ID)] = document{Version: float64(ref.Version)}
	}
	return ix.write(ctx, docs)
}

// truncate replaces every row older than the given version with a tombstone.
func (ix *index) truncate(ctx context.Context, version int64) error {
	for {
		older, err := ix.idsWithVersionBelow(ctx, version)
		if err != nil || len(older) == 0 {
			return err
		}

		docs := make(map[string]document, len(older))
		for _, id := range older {
			docs[key(id)] = document{Version: float64(version)}
		}
		if err := ix.write(ctx, docs); err != nil {
			return err
		}
	}
}

// idsWithVersionBelow returns the ids of at most 1000 rows that are older than the given version.
func (ix *index) idsWithVersionBelow(ctx context.Context, version int64) ([]int64, error) {
	below := float64(version)
	query := bleve.NewNumericRangeQuery(nil, &below)
	query.SetField("version")
	older, err := ix.bleve.SearchInContext(ctx, bleve.NewSearchRequestOptions(query, 1000, 0, false))
	if err != nil {
		return nil, fmt.Errorf("looking for what is older than version %d: %w", version, err)
	}

	ids := make([]int64, len(older.Hits))
	for i, hit := range older.Hits {
		if ids[i], err = strconv.ParseInt(hit.ID, 10, 64); err != nil {
			return nil, fmt.Errorf("reading the id of a document: %w", err)
		}
	}
	return ids, nil
}

// write stores documents, except those for which the index has a newer version. The documents are
// on disk when write returns.
func (ix *index) write(ctx context.Context, docs map[string]document) error {
	ix.mu.Lock()
	defer ix.mu.Unlock()

	stored, err := ix.versions(ctx, docs)
	if err != nil {
		return err
	}

	batch := ix.bleve.NewBatch()
	for id, doc := range docs {
		if doc.Version < stored[id] {
			continue
		}
		if err := batch.Index(id, doc); err != nil {
			return fmt.Errorf("indexing product %s: %w", id, err)
		}
	}

	if err := ix.bleve.Batch(batch); err != nil {
		return fmt.Errorf("writing to the index: %w", err)
	}
	return nil
}

// versions returns the stored versions of the documents, by id.
func (ix *index) versions(ctx context.Context, docs map[string]document) (map[string]float64, error) {
	ids := slices.Collect(maps.Keys(docs))
	request := bleve.NewSearchRequestOptions(bleve.NewDocIDQuery(ids), len(ids), 0, false)
	request.Fields = []string{"version"}
	found, err := ix.bleve.SearchInContext(ctx, request)
	if err != nil {
		return nil, fmt.Errorf("reading versions: %w", err)
	}

	versions := make(map[string]float64, len(found.Hits))
	for _, hit := range found.Hits {
		versions[hit.ID], _ = hit.Fields["version"].(float64)
	}
	return versions, nil
}

// search returns the ids of the ten products that match best by name, category or variant.
func (ix *index) search(ctx context.Context, words string) ([]string, error) {
	found, err := ix.bleve.SearchInContext(ctx, bleve.NewSearchRequest(bleve.NewMatchQuery(words)))
	if err != nil {
		return nil, fmt.Errorf("searching: %w", err)
	}
	ids := []string{}
	for _, hit := range found.Hits {
		ids = append(ids, hit.ID)
	}
	return ids, nil
}

func key(id int64) string { return strconv.FormatInt(id, 10) }
