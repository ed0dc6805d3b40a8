package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Refresh makes the acknowledged writes visible to searches.
func (c *Client) Refresh(ctx context.Context, index string) error {
	return c.Send(ctx, http.MethodPost, Path(index, "/_refresh"), nil, nil)
}

// SearchResult is the response to a search or a count.
type SearchResult struct {
	TimedOut bool                                    `json:"timed_out"`
	Shards   struct{ Total, Successful, Failed int } `json:"_shards"`
	Count    int64                                   `json:"count"`
	Hits     struct {
		Total struct{ Value int64 } `json:"total"`
		Hits  []Hit                 `json:"hits"`
	} `json:"hits"`
}

// Hit is a document that a search has found. It has the parts that the search has asked for.
type Hit struct {
	ID      string          `json:"_id"`
	Version int64           `json:"_version"`
	Source  json.RawMessage `json:"_source"`
	Sort    [1]int64        `json:"sort"`
	Fields  struct {        // the version and the hash that a store writes
		V [1]int64  `json:"kafkasync.v"`
		H [1]string `json:"kafkasync.h"`
	} `json:"fields"`
}

// requireComplete returns an error for a partial result, which the engine sends with status 200.
// The count of failed shards is not enough to detect a partial result, because that count may omit
// an unassigned shard.
func (r *SearchResult) requireComplete(index string) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: "the search engine returned a partial result for the index " + index}
	switch {
	case r.Shards.Failed > 0 || r.Shards.Successful < r.Shards.Total:
		fault.Err = fmt.Errorf("%d of %d shards responded", r.Shards.Successful, r.Shards.Total)
		fault.Fix = "wait if a node of the search engine is restarting; otherwise see GET /_cluster/allocation/explain. " +
			"If the shards are lost, delete the index: a store then reindexes, and a consumer needs a rebuild"
	case r.TimedOut:
		fault.Err = errors.New("the search timed out")
		fault.Fix = "check the engine's load, and its search.default_search_timeout"
	default:
		return nil
	}
	return fault
}

// Search sends a search or a count to the primary shards, because under OpenSearch's segment
// replication a replica may lag behind a refresh. Elasticsearch has no segment replication and
// rejects preference=_primary, so requests to Elasticsearch omit that parameter. path must include
// a query string.
func (c *Client) Search(ctx context.Context, index, path string, body any, result *SearchResult) (err error) {
	path = Path(index, path)
	anyShard := c.anyShard.Load()
	if !anyShard {
		err = c.Send(ctx, http.MethodPost, path+"&preference=_primary", body, result)
	}

	if anyShard || StatusOf(err) == http.StatusBadRequest {
		if err = c.Send(ctx, http.MethodPost, path, body, result); err == nil {
			c.anyShard.Store(true)
		}
	}
	return cmp.Or(err, result.requireComplete(index))
}

// maxResultWindow is the setting that limits the hits of a search, and on Elasticsearch also the
// IDs in its query.
const maxResultWindow = "index.max_result_window"

// SearchPage is Search with the largest size, up to want, that the index allows. It returns that
// size.
func (c *Client) SearchPage(
	ctx context.Context, index, path string, want int, body func(size int) any, result *SearchResult,
) (size int, _ error) {
	size = min(want, cmp.Or(int(c.window.Load()), want))
	refusal := c.Search(ctx, index, path, body(size), result)
	if StatusOf(refusal) != http.StatusBadRequest {
		return size, refusal
	}

	text, err := c.setting(ctx, index, maxResultWindow)
	window, _ := strconv.Atoi(text) // 0 if it is not set
	if err != nil || window == 0 || window >= size {
		return size, errors.Join(refusal, err)
	}

	c.window.Store(int64(window))
	return window, c.Search(ctx, index, path, body(window), result)
}

// CountOf returns how many of the documents exist, as of the last refresh.
func (c *Client) CountOf(ctx context.Context, index string, ids []string) (count int, _ error) {
	ids = slicesx.Filter(ids, IsValidID)
	query := func(size int) any {
		return map[string]any{"query": map[string]any{"ids": map[string]any{"values": ids[:size]}}}
	}

	for len(ids) > 0 {
		var result SearchResult
		size, err := c.SearchPage(ctx, index, "/_count?filter_path=count,_shards", len(ids), query, &result)
		if err != nil {
			return 0, err
		}

		count += int(result.Count)
		ids = ids[size:]
	}
	return count, nil
}

// Document is the result for one ID of MultiGet.
type Document struct {
	ID      string          `json:"_id"`
	Found   bool            `json:"found"`
	Version int64           `json:"_version"`
	Error   Cause           `json:"error"`
	Source  json.RawMessage `json:"_source"`
}

// MultiGet fetches documents by ID. Unlike a search, it sees every acknowledged write without a
// refresh. query is "" or a query string.
func (c *Client) MultiGet(ctx context.Context, index string, ids []string, query string) ([]Document, error) {
	ids = slicesx.Filter(ids, IsValidID)
	if len(ids) == 0 {
		return nil, nil
	}

	var answer struct {
		Docs []Document `json:"docs"`
	}
	err := c.Send(ctx, http.MethodPost, Path(index, "/_mget"+query), map[string]any{"ids": ids}, &answer)
	return answer.Docs, err
}
