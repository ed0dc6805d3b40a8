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

// index is an index of OpenSearch, or an alias.
type index struct{ engine, name string }

// errNotThere says that an index or a document does not exist.
var errNotThere = errors.New("404 Not Found")

// ask sends a request. path follows the name of the index.
func (x index) ask(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, x.engine+"/"+x.name+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("asking OpenSearch: %w", err)
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, fmt.Errorf("asking OpenSearch: %w", err)
	}
	answer, err := io.ReadAll(response.Body)
	switch err = errors.Join(err, response.Body.Close()); {
	case err != nil:
	case response.StatusCode == http.StatusNotFound || response.StatusCode == http.StatusServiceUnavailable: // the second: it is being created
		err = errNotThere
	case response.StatusCode != http.StatusOK:
		err = fmt.Errorf("%s: %.300s", response.Status, answer)
	default:
		return answer, nil
	}
	return nil, fmt.Errorf("asking OpenSearch for %s %s%s: %w", method, x.name, path, err)
}

// remove deletes the index, or those behind the alias.
func (x index) remove(ctx context.Context) error {
	_, err := x.ask(ctx, http.MethodDelete, "*", nil)
	if errors.Is(err, errNotThere) { // after a reindex, the store's own DELETE of the previous index ran between matching and deleting
		_, err = x.ask(ctx, http.MethodDelete, "*", nil)
	}
	return err
}

// count returns how many documents match a query, with those that were just written; 0 if there is no index.
func (x index) count(ctx context.Context, query string) (int, error) {
	answer, err := x.ask(ctx, http.MethodPost, "/_refresh", nil)
	if err == nil {
		answer, err = x.ask(ctx, http.MethodGet, "/_count?q="+url.QueryEscape(query), nil)
	}
	if errors.Is(err, errNotThere) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	var found struct{ Count int }
	err = json.Unmarshal(answer, &found)
	return found.Count, err
}

// storePatience is how long a follower may take for a change, or for its fill, which no search finds before it is complete.
const storePatience = 20 * time.Minute

// poll calls done until it reports true. Polling takes CPU time from what is measured, so the pauses grow: they are 5% of the time so far.
func poll(ctx context.Context, p *follower, minPause time.Duration, done func() (bool, error)) error {
	for began := time.Now(); time.Since(began) < storePatience; {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if err := errors.Join(p.alive(), sleep(ctx, max(minPause, time.Since(began)/20))); err != nil {
			return err
		}
	}
	return fmt.Errorf("no result within %s", storePatience)
}

// await waits until so many documents match a query.
func (x index) await(ctx context.Context, p *follower, query string, want int) error {
	return poll(ctx, p, 20*time.Millisecond, func() (bool, error) {
		got, err := x.count(ctx, query)
		if err == nil && got > want {
			err = fmt.Errorf("got %d documents with %s, want %d", got, query, want)
		}
		return got == want, err
	})
}

// writes returns how many documents the engine has written to the index so far.
func (x index) writes(ctx context.Context) (int, error) {
	answer, err := x.ask(ctx, http.MethodGet, "/_stats/indexing", nil)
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
	err = json.Unmarshal(answer, &stats)
	return stats.All.Primaries.Indexing.Total, err
}

// bulkChange is a committed UPDATE, after which so many documents will match a query.
type bulkChange struct {
	query        string
	documents    int
	writesBefore int
	committed    time.Time
}

// awaitBulk returns how many seconds after the commit all documents of a bulk change could be searched. It watches the engine's write
// counter first, because await forces a refresh for each count, and dozens of refreshes slow down the writes.
func (x index) awaitBulk(ctx context.Context, p *follower, c bulkChange) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	err := every(ctx, 100*time.Millisecond, func() (bool, error) {
		writes, err := x.writes(ctx)
		return writes-c.writesBefore >= c.documents, errors.Join(err, p.alive())
	})
	if err == nil {
		err = x.await(ctx, p, c.query, c.documents)
	}
	if err != nil {
		return 0, fmt.Errorf("waiting for the documents with %s: %w", c.query, err)
	}
	return time.Since(c.committed).Seconds(), nil
}

// awaitText reads a document by its id until it has a text.
func (x index) awaitText(ctx context.Context, p *follower, id int, text string) error {
	return poll(ctx, p, 2*time.Millisecond, func() (bool, error) {
		body, err := x.ask(ctx, http.MethodGet, fmt.Sprint("/_source/", id), nil)
		if errors.Is(err, errNotThere) { // the row is new
			return false, nil
		}
		return bytes.Contains(body, []byte(text)), err
	})
}
