package engine

import (
	"context"
	"fmt"
	"math"
	"slices"
)

// ListPageSize is the most documents that List returns at once. An index may allow fewer.
const ListPageSize = 1000

// Listing selects the documents of an index whose version is missing or lower than Below.
type Listing struct {
	Index        string
	VersionField string
	Below        int64
	WithSource   bool
	Parameter    string // a further query parameter of each search; may be ""
}

// listCursor is a listing's position among the sequence numbers of an index. Each document has the
// number of its last write, which is unique in its shard, and the same on all copies of the shard.
// Unlike a scroll, such a cursor does not expire, and keeps no segments on the disk.
type listCursor struct {
	from int64
	// width is how many numbers the next search covers. The engine sorts all documents in that
	// range, so without a limit a listing would take quadratic time.
	width int64
	last  int64 // the highest number when the listing began; later writes are not listed
}

const listCursorFormat = "%d+%d/%d"

// List returns a page of documents, which may be empty. cursor is "" for the first page, and next
// is "" after the last. The first page refreshes the index.
func (c *Client) List(ctx context.Context, l Listing, cursor string) (hits []Hit, next string, err error) {
	var at listCursor
	if cursor == "" {
		at, err = c.beginListing(ctx, l)
	} else if _, err = fmt.Sscanf(cursor, listCursorFormat, &at.from, &at.width, &at.last); err != nil {
		err = fmt.Errorf("listing the documents of %s after %q: %w", l.Index, cursor, err)
	}
	if err != nil || at.from > at.last {
		return nil, "", err
	}

	to := min(at.from+at.width-1, at.last)
	hits, size, err := c.searchBySeqNo(ctx, l, seqNoSearch{from: at.from, to: to, order: "asc", size: ListPageSize})
	if err != nil {
		return nil, "", err
	}

	if len(hits) < size {
		at.from = to + 1
		at.width = min(2*at.width, at.last+1)
	} else {
		// Other shards may have further documents with the last number, so the next page begins
		// there.
		end := hits[len(hits)-1].Sort[0]
		hits = slices.DeleteFunc(hits, func(h Hit) bool { return h.Sort[0] == end })
		if len(hits) == 0 {
			c.window.Store(0)
			return nil, "", fmt.Errorf("listing the documents of %s: a page of %d documents must be larger than the number of shards; "+
				"raise %s, or use fewer shards", l.Index, size, maxResultWindow)
		}

		at.width = 2 * (end - hits[0].Sort[0])
		at.from = end
	}

	if at.from <= at.last {
		next = fmt.Sprintf(listCursorFormat, at.from, at.width, at.last)
	}
	return hits, next, nil
}

// beginListing returns the cursor before the first document.
func (c *Client) beginListing(ctx context.Context, l Listing) (listCursor, error) {
	if err := c.Refresh(ctx, l.Index); err != nil {
		return listCursor{}, err
	}

	c.window.Store(0) // the setting may have been raised
	newest, _, err := c.searchBySeqNo(ctx, l, seqNoSearch{to: math.MaxInt64, order: "desc", size: 1})
	if err != nil || len(newest) == 0 {
		return listCursor{last: -1}, err
	}

	last := newest[0].Sort[0]
	return listCursor{width: last + 1, last: last}, nil
}

// seqNoSearch selects the first documents in a range of sequence numbers.
type seqNoSearch struct {
	from, to int64 // inclusive
	order    string
	size     int
}

// A bare range query on the version would not do. OpenSearch 3 ends it after 10,000 entries, among
// which it counts overwritten documents.
func (c *Client) searchBySeqNo(ctx context.Context, l Listing, s seqNoSearch) (_ []Hit, size int, err error) {
	const query = `{"size":%d,"_source":%t,"track_total_hits":false,"sort":[{"_seq_no":%q}],"query":{"bool":{` +
		`"filter":{"range":{"_seq_no":{"gte":%d,"lte":%d}}},"must_not":{"range":{%q:{"gte":%d}}}}}}`
	body := func(size int) any {
		return fmt.Appendf(nil, query, size, l.WithSource, s.order, s.from, s.to, l.VersionField, l.Below)
	}

	// With a filter_path, the engine would parse and write each source again.
	path := "/_search?allow_partial_search_results=false"
	if !l.WithSource {
		path += "&filter_path=timed_out,_shards,hits.hits._id,hits.hits.sort"
	}
	if l.Parameter != "" {
		path += "&" + l.Parameter
	}

	var result SearchResult
	size, err = c.SearchPage(ctx, l.Index, path, s.size, body, &result)
	return result.Hits.Hits, size, err
}
