package opensearch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Refresh implements target.Refresher.
func (ix *Index) Refresh(ctx context.Context, generation string) error {
	return ix.client.send(ctx, http.MethodPost, indexPath(ix.indexName(generation), "/_refresh"), nil, nil)
}

// searchResult is the response to a search or a count.
type searchResult struct {
	TimedOut bool                                    `json:"timed_out"`
	Shards   struct{ Total, Successful, Failed int } `json:"_shards"`
	Count    int64                                   `json:"count"`
	Hits     struct {
		Total struct{ Value int64 } `json:"total"`
		Hits  []hit                 `json:"hits"`
	} `json:"hits"`
}

// requireComplete returns an error for a partial result, which the engine sends with status 200.
// The count of failed shards is not enough to detect a partial result, because that count may omit
// an unassigned shard.
func (r *searchResult) requireComplete(index string) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: "the search engine returned a partial result for the index " + index}
	switch {
	case r.Shards.Failed > 0 || r.Shards.Successful < r.Shards.Total:
		fault.Err = fmt.Errorf("%d of %d shards responded", r.Shards.Successful, r.Shards.Total)
		fault.Fix = "wait if a node of the search engine is restarting; otherwise see GET /_cluster/allocation/explain. " +
			"If the shards are lost, delete the index: the store then reindexes"
	case r.TimedOut:
		fault.Err = errors.New("the search timed out")
		fault.Fix = "check the engine's load, and its search.default_search_timeout"
	default:
		return nil
	}
	return fault
}

// search sends a search or a count to the primary shards, because under OpenSearch's segment
// replication a replica may lag behind a refresh. Elasticsearch has no segment replication and
// rejects preference=_primary, so requests to Elasticsearch omit that parameter. path must include
// a query string.
func (ix *Index) search(ctx context.Context, generation, path string, body any, result *searchResult) (err error) {
	path = indexPath(ix.indexName(generation), path)
	anyShard := ix.anyShard.Load()
	if !anyShard {
		err = ix.client.send(ctx, http.MethodPost, path+"&preference=_primary", body, result)
	}

	if anyShard || httpStatusOf(err) == http.StatusBadRequest {
		if err = ix.client.send(ctx, http.MethodPost, path, body, result); err == nil {
			ix.anyShard.Store(true)
		}
	}
	return cmp.Or(err, result.requireComplete(ix.indexName(generation)))
}

type hit struct {
	ID      string   `json:"_id"`
	Version int64    `json:"_version"`
	Sort    [1]int64 `json:"sort"`
	Fields  struct {
		V [1]int64  `json:"kafkasync.v"`
		H [1]string `json:"kafkasync.h"`
	} `json:"fields"`
}

func (h *hit) versionAndHash() target.Stored {
	return parseVersionAndHash(h.Version, h.Fields.V[0], h.Fields.H[0])
}

// DocumentHashes implements target.Reader. It reads doc values, which is much cheaper than reading
// _source, and therefore sees only refreshed writes.
func (ix *Index) DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error) {
	found, ok, err := ix.searchDocValues(ctx, generation, ids, map[string]any{"_source": false})
	hashes := make(map[string]uint64, len(ids))
	for i := range found {
		hashes[found[i].ID] = found[i].versionAndHash().Hash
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
		stored[i] = found[i].versionAndHash()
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
) (found []hit, ok bool, err error) {
	ids = slicesx.Filter(ids, isValidID)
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

	var result searchResult
	path := "/_search?allow_partial_search_results=false&filter_path=timed_out,_shards,hits.hits._id,hits.hits._version,hits.hits.fields"
	switch err := ix.search(ctx, generation, path, request, &result); {
	case httpStatusOf(err) == http.StatusBadRequest:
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
	ids = slicesx.Filter(ids, isValidID)
	if len(ids) == 0 {
		return nil
	}

	var answer struct {
		Docs []struct {
			ID      string          `json:"_id"`
			Found   bool            `json:"found"`
			Version int64           `json:"_version"`
			Error   errorCause      `json:"error"`
			Source  json.RawMessage `json:"_source"`
		} `json:"docs"`
	}
	path := indexPath(ix.indexName(generation), "/_mget"+query)
	if err := ix.client.send(ctx, http.MethodPost, path, map[string]any{"ids": ids}, &answer); err != nil {
		return err
	}

	var unavailable target.UnavailableError
	for _, doc := range answer.Docs {
		switch {
		case doc.Error.Type == indexNotFound:
			return target.ErrDataLost
		case doc.Error.Type != "":
			err := fmt.Errorf("reading document %s of %s: %s", doc.ID, ix.indexName(generation), doc.Error.text())
			if !doc.Error.isShardUnavailable() {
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
	var result searchResult
	err := ix.search(ctx, generation, "/_count?filter_path=count,_shards", nil, &result)
	return result.Count, err
}

// CountWrites implements target.WriteCounter. Each write takes a sequence number in its shard.
func (ix *Index) CountWrites(ctx context.Context, generation string) (writes int64, _ error) {
	var stats struct {
		Indices map[string]struct {
			Shards map[string][]struct {
				SeqNo struct {
					Max int64 `json:"max_seq_no"`
				} `json:"seq_no"`
			}
		}
	}

	index := ix.indexName(generation)
	err := ix.client.send(ctx, http.MethodGet, indexPath(index, "/_stats/store?level=shards&filter_path=**.max_seq_no"), nil, &stats)
	if isRefusal(err) { // as by Elastic Serverless
		return -1, nil
	}

	for _, copies := range stats.Indices[index].Shards {
		highest := int64(-1)
		for _, c := range copies {
			highest = max(highest, c.SeqNo.Max)
		}
		writes += highest + 1
	}
	return writes, err
}

// CountOf implements target.Reader.
func (ix *Index) CountOf(ctx context.Context, generation string, ids []string) (int, error) {
	ids = slicesx.Filter(ids, isValidID)
	query := map[string]any{"query": map[string]any{"ids": map[string]any{"values": ids}}}

	var result searchResult
	err := ix.search(ctx, generation, "/_count?filter_path=count,_shards", query, &result)
	return int(result.Count), err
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
