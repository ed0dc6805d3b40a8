// Package search fills and watches the indexes of OpenSearch.
package search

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

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Timeout is how long an indexer may take to make a change, or its whole initial load, searchable.
const Timeout = 20 * time.Minute

// ErrNotFound means that an index or a document does not exist.
var ErrNotFound = errors.New("404 Not Found")

// Index is an index or an alias.
type Index struct {
	URL  string // of OpenSearch
	Name string
	// Alive returns an error once the program that writes the index has ended. That ends all waits.
	Alive func() error
}

// Named returns another index of the same writer.
func (ix Index) Named(name string) Index {
	ix.Name = name
	return ix
}

// Send sends a request to a path below the index.
func (ix Index) Send(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, ix.URL+"/"+ix.Name+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("asking OpenSearch: %w", err)
	}
	request.Header.Set("Content-Type", "application/json")

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, fmt.Errorf("asking OpenSearch: %w", err)
	}
	resp, err := io.ReadAll(response.Body)
	err = errors.Join(err, response.Body.Close())

	switch code := response.StatusCode; {
	case err != nil:
	case code == http.StatusNotFound || code == http.StatusServiceUnavailable:
		// 503 means that the index is being created
		err = ErrNotFound
	case code != http.StatusOK:
		err = fmt.Errorf("%s: %.300s", response.Status, resp)
	default:
		return resp, nil
	}
	return nil, fmt.Errorf("asking OpenSearch for %s %s%s: %w", method, ix.Name, path, err)
}

// Get decodes the response to a GET request.
func (ix Index) Get(ctx context.Context, path string, resp any) error {
	body, err := ix.Send(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, resp)
}

// Post sends a POST request, and returns the response.
func (ix Index) Post(ctx context.Context, path string, body []byte) ([]byte, error) {
	return ix.Send(ctx, http.MethodPost, path, body)
}

// CreateWithoutRefresh creates an index that is refreshed only on request.
func (ix Index) CreateWithoutRefresh(ctx context.Context) error {
	_, err := ix.Send(ctx, http.MethodPut, "", []byte(`{"settings": {"refresh_interval": -1}}`))
	return err
}

// Bulk sends a request to _bulk. A rejected document shows only in a later count.
func (ix Index) Bulk(ctx context.Context, body []byte) error {
	_, err := ix.Post(ctx, "/_bulk?filter_path=errors", body)
	return err
}

// Remove deletes all indexes whose names begin with ix.Name.
func (ix Index) Remove(ctx context.Context) error {
	_, err := ix.Send(ctx, http.MethodDelete, "*", nil)

	// Retry once: after a reindex, the store may delete the old index just after OpenSearch has
	// matched it with the wildcard.
	if errors.Is(err, ErrNotFound) {
		_, err = ix.Send(ctx, http.MethodDelete, "*", nil)
	}
	return err
}

// Count refreshes the index and returns how many documents match a query. It returns 0 if there is
// no index.
func (ix Index) Count(ctx context.Context, query string) (int, error) {
	var found struct{ Count int }
	_, err := ix.Post(ctx, "/_refresh", nil)
	if err == nil {
		err = ix.Get(ctx, "/_count?q="+url.QueryEscape(query), &found)
	}

	if errors.Is(err, ErrNotFound) {
		return 0, nil
	}
	return found.Count, err
}

// CheckCount returns an error unless the wanted number of documents match a query.
func (ix Index) CheckCount(ctx context.Context, query string, want int) error {
	got, err := ix.Count(ctx, query)
	if err == nil && got != want {
		return fmt.Errorf("got %d documents with %s, want %d", got, query, want)
	}
	return err
}

// Writes returns how many documents the engine has written to the index so far.
func (ix Index) Writes(ctx context.Context) (int, error) {
	var stats struct {
		All struct {
			Primaries struct {
				Indexing struct {
					Total int `json:"index_total"`
				}
			}
		} `json:"_all"`
	}
	err := ix.Get(ctx, "/_stats/indexing", &stats)
	return stats.All.Primaries.Indexing.Total, err
}

// Await calls done until it reports true. Polling competes for CPU with the measured program, so
// each pause is 5% of the elapsed time.
func (ix Index) Await(ctx context.Context, minPause time.Duration, done func() (bool, error)) error {
	for began := time.Now(); time.Since(began) < Timeout; {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if err := ix.Alive(); err != nil {
			return err
		}

		if err := wait.Sleep(ctx, max(minPause, time.Since(began)/20)); err != nil {
			return err
		}
	}
	return fmt.Errorf("waiting for %s: no result within %s", ix.Name, Timeout)
}

// AwaitCount waits until the wanted number of documents match a query.
func (ix Index) AwaitCount(ctx context.Context, query string, want int) error {
	return ix.Await(ctx, 20*time.Millisecond, func() (bool, error) {
		got, err := ix.Count(ctx, query)
		if err == nil && got > want {
			err = fmt.Errorf("got %d documents with %s, want %d", got, query, want)
		}
		return got == want, err
	})
}

// AwaitText polls a document by its ID, a number or a string, until it contains text.
func (ix Index) AwaitText(ctx context.Context, id any, text string) error {
	path := "/_source/" + url.PathEscape(fmt.Sprint(id))

	return ix.Await(ctx, 2*time.Millisecond, func() (bool, error) {
		body, err := ix.Send(ctx, http.MethodGet, path, nil)
		if errors.Is(err, ErrNotFound) { // the row is new
			return false, nil
		}
		return bytes.Contains(body, []byte(text)), err
	})
}
