package destination

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/search"
	"github.com/kafkasync/kafkasync/bench/shop"
)

// product is a row of shop.Query.
type product struct {
	ID       int64           `json:"id"`
	Name     string          `json:"name"`
	Price    float64         `json:"price"`
	Category string          `json:"category"`
	SKUs     json.RawMessage `json:"skus"`
}

// load serves the script, the consumer and Verify.
func (t *trial) load(ctx context.Context, ids []int64) (map[int64]product, error) {
	conn := <-t.pool
	defer func() { t.pool <- conn }()
	rows, _ := conn.Query(ctx, shop.Query+" WHERE p.id = ANY($1)", ids) // ForEachRow returns the error

	found := make(map[int64]product, len(ids))
	var p product
	_, err := pgx.ForEachRow(rows, []any{&p.ID, &p.Name, &p.Price, &p.Category, (*[]byte)(&p.SKUs)}, func() error {
		found[p.ID] = p
		return nil
	})
	return found, err
}

func (t *trial) listIDs(ctx context.Context, after *int64) ([]int64, error) {
	if after == nil {
		after = new(int64(math.MinInt64))
	}
	rows, _ := t.Conn.Query(ctx, "SELECT id FROM products WHERE id > $1 ORDER BY id LIMIT 1000", *after)
	return pgx.CollectRows(rows, pgx.RowTo[int64])
}

// runScript pages through the table, and sends each page to _bulk, without Kafka or versions.
func (t *trial) runScript(ctx context.Context, name string) error {
	index := t.Named(name)
	if _, err := index.Send(ctx, http.MethodPut, "", []byte(settings)); err != nil {
		return err
	}

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	pages := make(chan []int64)
	var senders sync.WaitGroup
	for range workers {
		senders.Go(func() {
			for ids := range pages {
				if err := t.sendPage(ctx, index, ids); err != nil {
					fail(err)
				}
			}
		})
	}

	ids, err := t.listIDs(ctx, nil)
	for ; err == nil && len(ids) > 0; ids, err = t.listIDs(ctx, &ids[len(ids)-1]) {
		pages <- ids
	}
	close(pages)
	senders.Wait()
	return errors.Join(context.Cause(ctx), err)
}

func (t *trial) sendPage(ctx context.Context, index search.Index, ids []int64) error {
	rows, err := t.load(ctx, ids)
	if err != nil {
		return err
	}

	var body []byte
	for _, id := range ids {
		document, err := json.Marshal(rows[id])
		if err != nil {
			return err
		}
		body = fmt.Appendf(body, "{\"index\":{\"_id\":\"%d\"}}\n%s\n", id, document)
	}
	return index.Bulk(ctx, body)
}
