package opensearch

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Refresh implements target.Refresher.
func (ix *Index) Refresh(ctx context.Context, generation string) error {
	return ix.client.Refresh(ctx, ix.indexName(generation))
}

func versionAndHash(h *engine.Hit) target.Stored {
	return parseVersionAndHash(h.Version, h.Fields.V[0], h.Fields.H[0])
}

// DocumentHashes implements target.Reader. It reads doc values, which is much cheaper than reading
// _source, and therefore sees only refreshed writes.
func (ix *Index) DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error) {
	found, ok, err := ix.searchDocValues(ctx, generation, ids, map[string]any{"_source": false})
	hashes := make(map[string]uint64, len(ids))
	for i := range found {
		hashes[found[i].ID] = versionAndHash(&found[i]).Hash
	}
	if ok || err != nil {
		return hashes, err
	}

	stored, err := ix.DocumentVersions(ctx, generation, ids)
	return target.HashesOf(stored), err
}

// ListHashes implements target.HashLister. It does not fetch _id. That is a stored field, and
// reading it costs the engine twice as much as the rest of the request.
func (ix *Index) ListHashes(ctx context.Context, generation string, ids []string) ([]target.Stored, error) {
	found, _, err := ix.searchDocValues(ctx, generation, ids, map[string]any{"stored_fields": "_none_"})
	stored := make([]target.Stored, len(found))
	for i := range found {
		stored[i] = versionAndHash(&found[i])
	}
	return stored, err
}

// hasDocValues reports whether an index has doc values for kafkasync.h, the field with each
// document's content hash. An existing index may have none.
func (ix *Index) hasDocValues(ctx context.Context, generation string) (bool, error) {
	if present, known := ix.docValues.Load(generation); known {
		return present.(bool), nil
	}

	index, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil {
		return false, err
	}
	enabled := index.Mappings.Properties["kafkasync"].Properties["h"].DocValues
	present := enabled == nil || *enabled
	ix.docValues.Store(generation, present)
	return present, nil
}

// parseVersionAndHash returns a document's version and content hash. kafkasync stores
// ownVersion and hash inside each document that it writes. If the engine's _version differs from
// ownVersion, another program has changed the document since, so the hash is outdated and 0 is
// returned for it.
func parseVersionAndHash(engineVersion, ownVersion int64, hash string) target.Stored {
	stored := target.Stored{Version: engineVersion}
	if ownVersion == engineVersion {
		stored.Hash, _ = strconv.ParseUint(hash, hashBase, 64) // 0 if kafkasync did not write it
	}
	return stored
}

// searchDocValues reads the versions and hashes of documents from doc values, as of the last
// refresh. The entries of request are added to the search body. Callers use them to turn off
// _source or all stored fields. ok is false if the index has no doc values for the hash, or the
// engine rejects the search.
func (ix *Index) searchDocValues(
	ctx context.Context, generation string, ids []string, request map[string]any,
) (found []engine.Hit, ok bool, err error) {
	ids = slicesx.Filter(ids, engine.IsValidID)
	if len(ids) == 0 {
		return nil, true, nil
	}
	if present, err := ix.hasDocValues(ctx, generation); err != nil || !present {
		return nil, false, err
	}

	maps.Copy(request, map[string]any{
		"size":             len(ids),
		"version":          true,
		"track_total_hits": false,
		"docvalue_fields":  []string{"kafkasync.v", "kafkasync.h"},
		"query":            map[string]any{"ids": map[string]any{"values": ids}},
	})

	var result engine.SearchResult
	path := "/_search?allow_partial_search_results=false&filter_path=timed_out,_shards,hits.hits._id,hits.hits._version,hits.hits.fields"
	switch err := ix.client.Search(ctx, ix.indexName(generation), path, request, &result); {
	case engine.StatusOf(err) == http.StatusBadRequest:
		// The user may have lowered index.max_result_window.
		return nil, false, nil
	case err != nil:
		return nil, false, err
	}
	return result.Hits.Hits, true, nil
}

// DocumentVersions implements target.VersionReader.
func (ix *Index) DocumentVersions(ctx context.Context, generation string, ids []string) (map[string]target.Stored, error) {
	stored := make(map[string]target.Stored, len(ids))
	return stored, ix.multiGet(ctx, generation, ids, "?_source_includes=kafkasync", func(id string, version int64, source json.RawMessage) {
		var fields struct {
			Kafkasync struct {
				V int64  `json:"v"`
				H string `json:"h"`
			} `json:"kafkasync"`
		}
		_ = json.Unmarshal(source, &fields) // a document of another program has no hash
		stored[id] = parseVersionAndHash(version, fields.Kafkasync.V, fields.Kafkasync.H)
	})
}

// multiGet fetches documents by ID, and calls the callback for each one that exists. Unlike a
// search, it sees every acknowledged write without an index refresh.
func (ix *Index) multiGet(
	ctx context.Context, generation string, ids []string, query string, callback func(id string, version int64, source json.RawMessage),
) error {
	docs, err := ix.client.MultiGet(ctx, ix.indexName(generation), ids, query)
	if err != nil {
		return err
	}

	var unavailable target.UnavailableError
	for _, doc := range docs {
		switch {
		case doc.Error.Type == engine.IndexNotFound:
			return target.ErrDataLost
		case doc.Error.Type != "":
			err := fmt.Errorf("reading document %s of %s: %s", doc.ID, ix.indexName(generation), doc.Error.Text())
			if !doc.Error.IsShardUnavailable() {
				return err
			}
			unavailable.Add(doc.ID, err)
		case doc.Found:
			callback(doc.ID, doc.Version, doc.Source)
		}
	}
	return unavailable.OrNil()
}

// Count implements target.Reader. It omits the documents written since the engine's last refresh.
func (ix *Index) Count(ctx context.Context, generation string) (int64, error) {
	var result engine.SearchResult
	err := ix.client.Search(ctx, ix.indexName(generation), "/_count?filter_path=count,_shards", nil, &result)
	return result.Count, err
}

// CountAdded implements target.WriteCounter.
func (ix *Index) CountAdded(generation string) int64 { return ix.addedTo(generation).Load() }

func (ix *Index) addedTo(generation string) *atomic.Int64 {
	counter, _ := ix.added.LoadOrStore(generation, new(atomic.Int64))
	return counter.(*atomic.Int64)
}

// CountOf implements target.Reader.
func (ix *Index) CountOf(ctx context.Context, generation string, ids []string) (int, error) {
	return ix.client.CountOf(ctx, ix.indexName(generation), ids)
}

// Existing implements target.Prober. A search would read the stored field _id of each hit, which
// means decompressing its block of documents. That takes as long as indexing the document.
func (ix *Index) Existing(ctx context.Context, generation string, ids []string) (map[string]bool, error) {
	const query = "?_source=false&filter_path=docs._id,docs.found,docs.error"

	existing := make(map[string]bool, len(ids))
	return existing, ix.multiGet(ctx, generation, ids, query, func(id string, _ int64, _ json.RawMessage) { existing[id] = true })
}

// Get implements target.Reader.
func (ix *Index) Get(ctx context.Context, generation string, ids []string) (docs []target.Document, err error) {
	query := ""
	if fields := ix.client.cfg.Vectors; len(fields) > 0 { // chunks can take many megabytes
		query = "?_source_excludes=" + strings.Join(fields, ",")
	}

	err = ix.multiGet(ctx, generation, ids, query, func(id string, version int64, source json.RawMessage) {
		if source == nil { // the mapping disables _source
			source = json.RawMessage("{}")
		}
		docs = append(docs, target.Document{ID: id, Version: version, Body: source})
	})
	return docs, err
}
