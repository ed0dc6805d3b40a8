package shop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/program"
)

// stockTable is the SQL for a stock table with one row for every two products (%d is the product
// count). The rows refer to the variants of a fifth of the products.
const stockTable = `
	CREATE TABLE stock (id bigint PRIMARY KEY, variant_id bigint NOT NULL, quantity int NOT NULL DEFAULT 0);
	INSERT INTO stock SELECT n, n %% (%[1]d / 5) + 1 FROM generate_series(1, %[1]d / 2) n;
	CREATE INDEX ON stock (variant_id);
	ALTER TABLE stock REPLICA IDENTITY FULL;
	ANALYZE stock`

const stockQuery = `SELECT p.id, p.name, ` +
	`(SELECT sum(s.quantity) FROM variants v JOIN stock s ON s.variant_id = v.id WHERE v.product_id = p.id) AS stock FROM products p`

// CopyTable creates an empty table, named %s, for the rows of Query.
const CopyTable = "CREATE TABLE %s (id bigint PRIMARY KEY, name text, price numeric(10,2), category text, skus json)"

// Indexer is a running program that loads a target and keeps it current.
type Indexer struct {
	Began time.Time // when its first process was started
	End   func() error

	WriterPID int // of the process that writes the documents; 0 if unknown
	HelperPID int // of the kafkasync node, or of PGSync's Redis
}

// Store holds the settings of the store "search" that differ between the measurements. The zero
// value syncs Query to the index.
type Store struct {
	Earlier  bool // run the program of -before
	Embedded bool // use kafka: embedded, where the node starts the store process

	Delay           time.Duration // 0 for program.LongDelay
	BackfillRate    string        // "" for max
	BackgroundShare string        // "" for the default

	Stock    bool   // add stockTable to the schema, and use stockQuery
	Table    bool   // write to the table "stored" instead of the index
	EmbedURL string // of the provider that embeds the names; "" for no embeddings
}

// Start starts a node and its store process on an idle machine.
func (st Store) Start(ctx context.Context, s *Shop) (*Indexer, error) {
	if err := s.Configure(ctx, st.config(s)); err != nil {
		return nil, err
	}
	if st.Earlier {
		s.Node.Path = s.Before
	}

	if err := s.Exec(ctx, st.migration(s.Products)); err != nil {
		return nil, err
	}
	if err := s.AwaitIdle(ctx); err != nil {
		return nil, err
	}

	if err := s.Node.Start(ctx, "run", fmt.Sprint("--stores=", st.Embedded)); err != nil {
		return nil, err
	}
	p := &Indexer{Began: s.Node.Began, End: s.Node.Stop, HelperPID: s.Node.PID()}
	if st.Embedded {
		return p, nil
	}

	p.End = s.Node.Kill
	if err := s.Node.Start(ctx, "stores"); err != nil {
		return nil, errors.Join(err, p.End())
	}
	p.WriterPID = s.Node.PID()
	return p, nil
}

func (st Store) config(s *Shop) program.Config {
	store := program.Keys{"name": "search", "table": "public.products", "query": Query}
	if st.Stock {
		store["query"] = stockQuery
	}
	if st.EmbedURL != "" {
		store["embed"] = []program.Keys{{"from": "name", "to": "embedding", "url": st.EmbedURL, "model": "bench"}}
	}
	if st.Table {
		store["postgres"] = program.Keys{"url": s.DatabaseURL(), "table": "public.stored"}
	} else {
		store["opensearch"] = program.Keys{"url": s.URL, "index": s.Name}
	}

	delay := cmp.Or(st.Delay, program.LongDelay)
	config := program.Config{
		Pipeline: program.Keys{
			"backfill_rate":    cmp.Or(st.BackfillRate, "max"),
			"background_share": cmp.Or(st.BackgroundShare, "1%"),
			"tables":           []program.Keys{{"match": "public.products", "topic": s.Name, "delay": delay.String()}},
		},
		Stores: []program.Keys{store},
	}
	if st.Embedded {
		config.Kafka = program.Embedded
	}
	return config
}

func (st Store) migration(products int) string {
	sql := "ALTER TABLE variants REPLICA IDENTITY FULL; ALTER TABLE categories REPLICA IDENTITY FULL;"
	if st.Stock {
		sql += fmt.Sprintf(stockTable, products) + ";"
	}
	if st.Table {
		sql += fmt.Sprintf(CopyTable, "stored")
	}
	return sql
}

// AwaitRows waits until all products with an ID up to last satisfy a condition in the table
// "stored". To leave CPU for the store, the query checks the product with the highest ID first, and
// counts the rows only if that product matches.
func (s *Shop) AwaitRows(ctx context.Context, condition string, last int) error {
	const sql = `SELECT CASE WHEN EXISTS (SELECT FROM stored WHERE id = $1::bigint AND %s)
		THEN (SELECT count(*) FROM stored WHERE %[1]s) = $1 ELSE false END`
	return s.AwaitTrue(ctx, 50*time.Millisecond, fmt.Sprintf(sql, condition), last)
}

// AwaitTrue repeats a query until it returns true.
func (s *Shop) AwaitTrue(ctx context.Context, interval time.Duration, sql string, args ...any) error {
	return s.Node.Await(ctx, interval, func() (done bool, err error) {
		err = s.Scan(ctx, &done, sql, append([]any{pgx.QueryExecModeExec}, args...)...)
		return done, err
	})
}
