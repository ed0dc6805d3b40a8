package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// index identifies an OpenSearch index or alias.
type index struct{ engineURL, name string }

// errNotFound means that an index or a document does not exist.
var errNotFound = errors.New("404 Not Found")

// sendRequest sends a request to a path below the index.
func (x index) sendRequest(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, x.engineURL+"/"+x.name+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("asking OpenSearch: %w", err)
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, fmt.Errorf("asking OpenSearch: %w", err)
	}
	resp, err := io.ReadAll(response.Body)
	switch err = errors.Join(err, response.Body.Close()); {
	case err != nil:
	case response.StatusCode == http.StatusNotFound || response.StatusCode == http.StatusServiceUnavailable:
		// 503 means that the index is being created
		err = errNotFound
	case response.StatusCode != http.StatusOK:
		err = fmt.Errorf("%s: %.300s", response.Status, resp)
	default:
		return resp, nil
	}
	return nil, fmt.Errorf("asking OpenSearch for %s %s%s: %w", method, x.name, path, err)
}

// remove deletes all indexes whose names begin with x.name.
func (x index) remove(ctx context.Context) error {
	_, err := x.sendRequest(ctx, http.MethodDelete, "*", nil)
	// Retry once: after a reindex, the store may delete the old index just after OpenSearch has
	// matched it with the wildcard.
	if errors.Is(err, errNotFound) {
		_, err = x.sendRequest(ctx, http.MethodDelete, "*", nil)
	}
	return err
}

// count refreshes the index and returns how many documents match a query. It returns 0 if there is
// no index.
func (x index) count(ctx context.Context, query string) (int, error) {
	resp, err := x.sendRequest(ctx, http.MethodPost, "/_refresh", nil)
	if err == nil {
		resp, err = x.sendRequest(ctx, http.MethodGet, "/_count?q="+url.QueryEscape(query), nil)
	}
	if errors.Is(err, errNotFound) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	var found struct{ Count int }
	err = json.Unmarshal(resp, &found)
	return found.Count, err
}

// storeTimeout is how long an indexer may take to make a change, or its whole initial load,
// searchable.
const storeTimeout = 20 * time.Minute

// pollUntilDone calls done until it reports true. Polling competes for CPU with the measured
// program, so each pause is 5% of the elapsed time.
func pollUntilDone(ctx context.Context, p *indexer, minPause time.Duration, done func() (bool, error)) error {
	for began := time.Now(); time.Since(began) < storeTimeout; {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if err := errors.Join(p.alive(), sleep(ctx, max(minPause, time.Since(began)/20))); err != nil {
			return err
		}
	}
	return fmt.Errorf("no result within %s", storeTimeout)
}

// waitUntilDocumentsMatch waits until the wanted number of documents match a query.
func (x index) waitUntilDocumentsMatch(ctx context.Context, p *indexer, query string, want int) error {
	return pollUntilDone(ctx, p, 20*time.Millisecond, func() (bool, error) {
		got, err := x.count(ctx, query)
		if err == nil && got > want {
			err = fmt.Errorf("got %d documents with %s, want %d", got, query, want)
		}
		return got == want, err
	})
}

// countWrites returns how many documents the engine has written to the index so far.
func (x index) countWrites(ctx context.Context) (int, error) {
	resp, err := x.sendRequest(ctx, http.MethodGet, "/_stats/indexing", nil)
	if err != nil {
		return 0, err
	}
	var stats struct {
		All struct {
			Primaries struct {
				Indexing struct {
					Total int `json:"index_total"`
				}
			}
		} `json:"_all"`
	}
	err = json.Unmarshal(resp, &stats)
	return stats.All.Primaries.Indexing.Total, err
}

// bulkChange describes a committed bulk UPDATE. The UPDATE is fully indexed once the given number
// of documents match query.
type bulkChange struct {
	query        string
	documents    int
	writesBefore int
	committed    time.Time
}

// awaitBulkChangeIndexed returns how many seconds after the commit all documents of a bulk change
// could be searched. It watches the engine's write counter first, because waitUntilDocumentsMatch
// forces a refresh for each count, and dozens of refreshes slow down the writes.
func (x index) awaitBulkChangeIndexed(ctx context.Context, p *indexer, c bulkChange) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := pollEvery(ctx, 100*time.Millisecond, func() (bool, error) {
		writes, err := x.countWrites(ctx)
		return writes-c.writesBefore >= c.documents, errors.Join(err, p.alive())
	})
	if err == nil {
		err = x.waitUntilDocumentsMatch(ctx, p, c.query, c.documents)
	}
	if err != nil {
		return 0, fmt.Errorf("waiting for the documents with %s: %w", c.query, err)
	}
	return time.Since(c.committed).Seconds(), nil
}

// awaitDocumentContains polls a document by ID until it contains text.
func (x index) awaitDocumentContains(ctx context.Context, p *indexer, id int, text string) error {
	return pollUntilDone(ctx, p, 2*time.Millisecond, func() (bool, error) {
		body, err := x.sendRequest(ctx, http.MethodGet, fmt.Sprint("/_source/", id), nil)
		if errors.Is(err, errNotFound) { // the row is new
			return false, nil
		}
		return bytes.Contains(body, []byte(text)), err
	})
}
