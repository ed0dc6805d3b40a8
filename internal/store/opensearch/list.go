package opensearch

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/kafkasync/kafkasync"
)

// listPageSize is the most IDs that List returns at once.
const listPageSize = 1000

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

// List implements target.Reader.
func (ix *Index) List(ctx context.Context, generation string, belowVersion int64, cursor string) (ids []string, next string, err error) {
	var at listCursor
	if cursor == "" {
		at, err = ix.beginListing(ctx, generation, belowVersion)
	} else if _, err = fmt.Sscanf(cursor, listCursorFormat, &at.from, &at.width, &at.last); err != nil {
		err = fmt.Errorf("listing the documents of %s after %q: %w", ix.indexName(generation), cursor, err)
	}
	if err != nil || at.from > at.last {
		return nil, "", err
	}

	to := min(at.from+at.width-1, at.last)
	hits, err := ix.searchBySeqNo(ctx, generation, belowVersion, seqNoSearch{from: at.from, to: to, order: "asc", size: listPageSize})
	if err != nil {
		return nil, "", err
	}

	if len(hits) < listPageSize {
		at.from = to + 1
		at.width = min(2*at.width, at.last+1)
	} else {
		// Other shards may have further documents with the last number, so the next page begins
		// there.
		end := hits[len(hits)-1].Sort[0]
		hits = slices.DeleteFunc(hits, func(h hit) bool { return h.Sort[0] == end })
		if len(hits) == 0 {
			return nil, "", fmt.Errorf("listing the documents of %s: the index has %d or more shards", ix.indexName(generation), listPageSize)
		}

		at.width = 2 * (end - hits[0].Sort[0])
		at.from = end
	}

	for i := range hits {
		ids = append(ids, hits[i].ID)
	}
	if at.from <= at.last {
		next = fmt.Sprintf(listCursorFormat, at.from, at.width, at.last)
	}
	return ids, next, nil
}

// noSequenceNumbersError refuses an index that cannot be listed: elastic/elasticsearch issue 136305.
func (ix *Index) noSequenceNumbersError() error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  "the search engine creates the indexes of " + ix.alias + " with index.disable_sequence_numbers",
		Risk:  "kafkasync could not list the documents, so no load, TRUNCATE or pass would end",
		Fix: "remove that setting from the store's settings file; if it comes from an index template, " +
			"set it to false in the settings file",
	}
}

// beginListing returns the cursor before the first document.
func (ix *Index) beginListing(ctx context.Context, generation string, belowVersion int64) (listCursor, error) {
	if err := ix.Refresh(ctx, generation); err != nil {
		return listCursor{}, err
	}

	newest, err := ix.searchBySeqNo(ctx, generation, belowVersion, seqNoSearch{to: math.MaxInt64, order: "desc", size: 1})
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

// searchBySeqNo finds documents whose version is missing or lower than belowVersion.
func (ix *Index) searchBySeqNo(ctx context.Context, generation string, belowVersion int64, s seqNoSearch) ([]hit, error) {
	const (
		path  = "/_search?allow_partial_search_results=false&filter_path=timed_out,_shards,hits.hits._id,hits.hits.sort"
		query = `{"size":%d,"_source":false,"track_total_hits":false,"sort":[{"_seq_no":%q}],"query":{"bool":{` +
			`"filter":{"range":{"_seq_no":{"gte":%d,"lte":%d}}},"must_not":{"range":{"kafkasync.v":{"gte":%d}}}}}}`
	)

	var result searchResult
	err := ix.search(ctx, generation, path, fmt.Appendf(nil, query, s.size, s.order, s.from, s.to, belowVersion), &result)
	return result.Hits.Hits, err
}
