// Command indexer keeps an OpenSearch or Elasticsearch index equal to a join of three tables.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
)

// documents returns one JSON object, which has the document of each product under its id.
const documents = `SELECT json_object_agg(p.id, json_build_object(
		'name', p.name, 'price', p.price::text, 'category', c.name,
		'variants', ARRAY(SELECT v.name FROM variants v WHERE v.product_id = p.id ORDER BY v.id)))
	FROM products p LEFT JOIN categories c ON c.id = p.category_id WHERE p.id = ANY($1)`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Getenv("GROUP"))
	stop()
	if err != nil && !errors.Is(err, context.Canceled) {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, name string) error {
	db, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()

	index, err := opensearch.New[int64, json.RawMessage](opensearch.Config{URL: os.Getenv("STORE"), Index: os.Getenv("TOPIC")})
	if err != nil {
		return err
	}
	products := index.Sync("public.products", func(ctx context.Context, ids []int64) (found map[int64]json.RawMessage, err error) {
		err = db.QueryRow(ctx, documents, ids).Scan(&found)
		return found, err
	})

	brokers := strings.Split(os.Getenv("KAFKA_BROKERS"), ",")
	c, err := consumer.New(consumer.Config{Brokers: brokers, Topics: []string{os.Getenv("TOPIC")}, Name: name, DeadLetters: name + "-dead"})
	if err != nil {
		return err
	}
	return c.Run(ctx, consumer.Tables{products.Table: products}.SkipOthers())
}
