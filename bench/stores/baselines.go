package stores

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/shop"
)

// measureBulkAPIAlone sends prebuilt documents to an index that is refreshed only at the end.
func (t *trial) measureBulkAPIAlone(ctx context.Context) error {
	if err := t.CreateWithoutRefresh(ctx); err != nil {
		return err
	}

	seconds, err := t.timeDocuments(ctx, "true", "*", t.Products)
	if err != nil {
		return err
	}
	t.got[loadRate] = float64(t.Products) / seconds

	if _, err := t.raiseHalfOfPrices(ctx); err != nil {
		return err
	}
	t.got[pricesTime], err = t.timeDocuments(ctx, "price >= 1000", "price:>=1000", t.Products/2)
	return err
}

// timeDocuments builds the documents that satisfy an SQL condition, 5,000 per request, and then
// calls timeBulkRequests.
func (t *trial) timeDocuments(ctx context.Context, condition, query string, want int) (float64, error) {
	rows, _ := t.Conn.Query(ctx, `SELECT string_agg(format(E'{"index":{"_id":"%s"}}\n%s\n', id, to_jsonb(q)), '') `+
		`FROM (`+shop.Query+`) q WHERE `+condition+` GROUP BY (id - 1) / 5000`)
	bodies, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
	if err != nil {
		return 0, fmt.Errorf("making the documents: %w", err)
	}

	return t.timeBulkRequests(ctx, len(bodies), query, want, func(n int) []byte { return bodies[n] })
}

// timeBulkRequests sends requests on four connections, once the machine is idle. It returns the
// seconds until the wanted number of documents match a query.
func (t *trial) timeBulkRequests(ctx context.Context, requests int, query string, want int, body func(n int) []byte) (float64, error) {
	if err := t.AwaitIdle(ctx); err != nil {
		return 0, err
	}

	began := time.Now()
	if err := inParallel(4, requests, func(n int) error { return t.Bulk(ctx, body(n)) }); err != nil {
		return 0, err
	}
	err := t.CheckCount(ctx, query, want)
	return time.Since(began).Seconds(), err
}

// measureDatabaseAlone measures the database with no replication running. First it times reading
// all documents over one connection, with the same SQL that kafkasync would use. Then it times an
// UPDATE of half of the prices.
func (t *trial) measureDatabaseAlone(ctx context.Context) (err error) {
	const load = `SELECT i.n, d.* FROM unnest($1::bigint[]) WITH ORDINALITY i(id, n) ` +
		`CROSS JOIN LATERAL (SELECT * FROM (` + shop.Query + `) q WHERE q.id = i.id OFFSET 0) d`

	if err := errors.Join(t.Exec(ctx, "SET jit = off"), t.AwaitIdle(ctx)); err != nil {
		return err
	}

	began := time.Now()
	for first := 1; first <= t.Products; first += 1000 {
		ids := make([]int64, min(1000, t.Products-first+1))
		for i := range ids {
			ids[i] = int64(first + i)
		}

		tag, err := t.Conn.Exec(ctx, load, ids)
		if err != nil {
			return fmt.Errorf("reading documents: %w", err)
		}
		if tag.RowsAffected() != int64(len(ids)) {
			return fmt.Errorf("reading documents: got %d, want %d", tag.RowsAffected(), len(ids))
		}
	}
	t.got[loadRate] = t.rateSince(began)

	t.got[updateTime], err = t.raiseHalfOfPrices(ctx)
	return err
}
