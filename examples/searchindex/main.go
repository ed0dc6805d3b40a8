// Command searchindex maintains two full-text indexes with one consumer: one of products, including
// their variants and category names, and one of categories. It serves searches such as
// GET /?q=red+teapot and GET /categories?q=kitchen. When a variant or a category changes, kafkasync
// publishes the ids of the related products, as configured under "touches" in its config file.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/kafkasync/kafkasync/consumer"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil && !errors.Is(err, context.Canceled) {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// concurrency is how many batches are handled at once.
const concurrency = 4

func run(ctx context.Context) (err error) {
	pool, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return fmt.Errorf("reading DATABASE_URL: %w", err)
	}
	pool.MaxConns = concurrency + 1 // one for the edits that overtake
	primary, err := pgxpool.NewWithConfig(ctx, pool)
	if err != nil {
		return fmt.Errorf("opening the connection pool: %w", err)
	}
	defer primary.Close()

	products, err := openIndex(filepath.Join(os.Getenv("STORE"), "products"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, products.bleve.Close()) }()

	categories, err := openIndex(filepath.Join(os.Getenv("STORE"), "categories"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, categories.bleve.Close()) }()

	c, err := consumer.New(consumer.Config{
		Brokers:     strings.Split(os.Getenv("KAFKA_BROKERS"), ","),
		Topics:      []string{os.Getenv("TOPIC"), os.Getenv("CATEGORIES_TOPIC")},
		Name:        os.Getenv("GROUP"),
		DeadLetters: os.Getenv("GROUP") + "-dead",
		Concurrency: concurrency,
		Overtake:    true,
		Primary: func(ctx context.Context, query string) (yes bool, err error) {
			err = primary.QueryRow(ctx, query).Scan(&yes)
			return yes, err
		},
		Logger: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return err
	}

	routes := http.NewServeMux()
	routes.Handle("GET /{$}", searches(products))
	routes.Handle("GET /categories", searches(categories))
	routes.Handle("GET /healthz", c.HealthHandler())

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		return c.Run(ctx, consumer.Tables{
			"public.products":   syncIndex("public.products", selectProducts, primary, products),
			"public.categories": syncIndex("public.categories", selectCategories, primary, categories),
		}.SkipOthers())
	})
	group.Go(func() error { return serve(ctx, os.Getenv("LISTEN"), routes) })
	return group.Wait()
}

// syncIndex returns the handler that keeps an index equal to a query of a table.
func syncIndex(table, query string, primary *pgxpool.Pool, x *index) consumer.Handler {
	return consumer.Sync[int64, product]{
		Table: table,
		Load: func(ctx context.Context, ids []int64) (map[int64]product, error) {
			return load(ctx, primary, query, ids)
		},
		Upsert:   x.upsert,
		Delete:   x.remove,
		Truncate: x.truncate,
		Stale:    x.idsWithVersionBelow,
		Isolate:  true,
	}
}

// product is a row of products, joined with its category and its variants. A category is
// indexed in the same form, with only a name.
type product struct {
	ID       int64    `json:"-"` // the document has the same id
	Name     string   `json:"name"`
	Price    string   `json:"price"`
	Category string   `json:"category"`
	Variants []string `json:"variants"`
}

const selectProducts = `SELECT p.id, p.name, p.price::text, coalesce(c.name, ''),
		ARRAY(SELECT v.name FROM variants v WHERE v.product_id = p.id ORDER BY v.id)
	FROM products p LEFT JOIN categories c ON c.id = p.category_id WHERE p.id = ANY($1)`

const selectCategories = `SELECT id, name, '', '', '{}'::text[] FROM categories WHERE id = ANY($1)`

// load reads rows from the primary: a replica may not have the change yet.
func load(ctx context.Context, primary *pgxpool.Pool, query string, ids []int64) (map[int64]product, error) {
	rows, err := primary.Query(ctx, query, ids)
	if err != nil {
		return nil, err
	}

	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[product])
	found := make(map[int64]product, len(all))
	for _, p := range all {
		found[p.ID] = p
	}
	return found, err
}

func searches(x *index) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		found, err := x.search(r.Context(), r.FormValue("q"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(found) // fails only if the client has disconnected
	}
}

// serve answers requests until ctx ends.
func serve(ctx context.Context, address string, routes http.Handler) error {
	server := &http.Server{Addr: address, ReadHeaderTimeout: time.Second, Handler: routes}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	return fmt.Errorf("answering searches: %w", errors.Join(server.ListenAndServe(), ctx.Err()))
}
