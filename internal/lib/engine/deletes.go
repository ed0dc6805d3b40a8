package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"
)

// GCDeletes is the setting for how long the engine remembers a deleted document's version, which
// stops an older write from resurrecting the document. The default is only a minute.
const GCDeletes = "index.gc_deletes"

const (
	rememberFor     = time.Hour
	rememberForText = "1h"
	// maxRememberedDeletes take about 25 MB of the engine's heap. The delete of a missing document
	// is remembered too.
	maxRememberedDeletes = 200_000
)

// RememberDeletes raises GCDeletes to an hour, unless the engine forbids that, as Elastic
// Serverless does. It is for an index that lacks the setting.
func (c *Client) RememberDeletes(ctx context.Context, index string) error {
	if err := c.putSetting(ctx, index, GCDeletes, rememberForText); StatusOf(err) != http.StatusBadRequest {
		return err
	}
	return nil
}

// Bulk sends a bulk request, and returns the reply. query is a query string.
func (c *Client) Bulk(ctx context.Context, index, query string, body []byte) (reply json.RawMessage, err error) {
	if c.deletes.addUpToLimit(index, countDeletes(body)) {
		if err := c.forgetOldDeletes(ctx, index); err != nil && !IsRefusal(err) {
			return nil, fmt.Errorf("freeing the memory of deleted documents: %w", err)
		}
	}

	err = c.Send(ctx, http.MethodPost, Path(index, "/_bulk"+query), body, &reply)
	return reply, err
}

func countDeletes(body []byte) (n int) {
	for line := range bytes.Lines(body) {
		if bytes.HasPrefix(line, []byte(`{"`+ActionDelete+`":`)) {
			n++
		}
	}
	return n
}

// forgetOldDeletes makes the engine forget the deletes that are over a minute old, which it does in
// a refresh. The last minute must stay, because a write may still be on its way. A value of
// GCDeletes that the user has chosen is left alone.
//
// If the process dies meanwhile, the index lacks the setting until the next RememberDeletes.
func (c *Client) forgetOldDeletes(ctx context.Context, index string) error {
	value, err := c.setting(ctx, index, GCDeletes)
	if err != nil || value != rememberForText {
		return err
	}

	if err := c.putSetting(ctx, index, GCDeletes, nil); err != nil {
		return err
	}
	err = c.Refresh(ctx, index)
	return cmp.Or(err, c.RememberDeletes(ctx, index))
}

// deleteCounts holds how many deletes of this process each index may still remember.
type deleteCounts struct {
	mu      sync.Mutex
	byIndex map[string]int
	since   time.Time
}

// addUpToLimit reports whether the index has reached maxRememberedDeletes. Its count then restarts.
func (d *deleteCounts) addUpToLimit(index string, deletes int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.byIndex == nil || time.Since(d.since) > rememberFor {
		d.byIndex = map[string]int{}
		d.since = time.Now()
	}

	d.byIndex[index] += deletes
	if d.byIndex[index] < maxRememberedDeletes {
		return false
	}
	delete(d.byIndex, index)
	return true
}
