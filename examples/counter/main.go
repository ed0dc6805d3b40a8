// Command counter counts each product's changes, and keeps the counts in a Postgres table. It
// stores its Kafka offsets in the same transaction as the counts, so a message is never counted
// twice after a crash or a rebalance.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Getenv("STORE"), consumer.Config{
		Brokers: strings.Split(os.Getenv("KAFKA_BROKERS"), ","),
		Topics:  []string{os.Getenv("TOPIC")},
		Name:    os.Getenv("GROUP"),
	})
	stop()

	if err != nil && !errors.Is(err, context.Canceled) {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, url string, cfg consumer.Config) error {
	db, err := pgxpool.New(ctx, url)
	if err != nil {
		return fmt.Errorf("reading STORE: %w", err)
	}
	defer db.Close()

	counts := &counter{db: db, group: cfg.Name}
	cfg.LoadOffset = counts.loadOffset
	c, err := consumer.New(cfg)
	if err != nil {
		return err
	}
	return c.Run(ctx, counts)
}

// counter writes to the tables of schema.sql.
type counter struct {
	db    *pgxpool.Pool
	group string
}

func (c *counter) loadOffset(ctx context.Context, topic string, partition int32) (stored consumer.StoredOffset, err error) {
	err = c.db.QueryRow(ctx, `SELECT topic_id, next_offset FROM consumer_offsets WHERE consumer = $1 AND topic = $2 AND partition = $3`,
		c.group, topic, partition).Scan(&stored.TopicID, &stored.Offset)
	if errors.Is(err, pgx.ErrNoRows) {
		return consumer.StoredOffset{}, nil
	}
	return stored, err
}

// storeOffset is a compare-and-swap: it updates the stored offset only if the offset has the
// expected value. A process that has lost its partition therefore cannot overwrite the offset.
const storeOffset = `
INSERT INTO consumer_offsets AS o (consumer, topic, partition, topic_id, next_offset) VALUES ($1, $2, $3, $4, $5)
ON CONFLICT (consumer, topic, partition) DO UPDATE SET topic_id = $4, next_offset = $5
WHERE o.topic_id = $6 AND o.next_offset = $7`

const addChanges = `
INSERT INTO product_changes AS c (product_id, changes) SELECT id, count(*) FROM unnest($1::bigint[]) id GROUP BY id
ON CONFLICT (product_id) DO UPDATE SET changes = c.changes + excluded.changes`

// Handle implements consumer.Handler.
func (c *counter) Handle(ctx context.Context, batch []kafkasync.Message) error {
	var ids []int64
	for i := range batch {
		m := &batch[i]
		// Skip backfill rows and truncates.
		change := m.Op == kafkasync.Created || m.Op == kafkasync.Updated || m.Op == kafkasync.Deleted
		// Also skip other tables, tombstones, and the second copy of a message that kafkasync sends
		// after a delay.
		if !change || m.Table != "public.products" || m.Delayed > 0 || m.Value == nil {
			continue
		}

		id, err := consumer.ID[int64](m)
		if err != nil {
			return err
		}
		ids = append(ids, id)
	}

	at, _ := consumer.CheckpointOf(ctx)
	return pgx.BeginFunc(ctx, c.db, func(tx pgx.Tx) error {
		stored, err := tx.Exec(ctx, storeOffset,
			c.group, at.Topic, at.Partition, at.Next.TopicID, at.Next.Offset, at.Previous.TopicID, at.Previous.Offset)
		if err != nil {
			return fmt.Errorf("storing the offset: %w", err)
		}
		if stored.RowsAffected() == 0 {
			return errors.New("the stored offset has changed")
		}

		if _, err := tx.Exec(ctx, addChanges, ids); err != nil {
			return fmt.Errorf("counting changes: %w", err)
		}
		return nil
	})
}
