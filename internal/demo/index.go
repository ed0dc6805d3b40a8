package demo

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
)

// index is a map that stands for an application's search index. It is empty at first; the consumer library keeps it equal to the table.
type index struct {
	db    database
	cfg   consumer.Config
	table string

	mu      sync.Mutex
	rows    map[int64]string // all columns as text, by id
	written int              // how many rows were written or deleted
	grew    time.Time        // when a new row was last added
}

func newIndex(s *stack) *index {
	return &index{
		db: s.db, table: s.db.about().table, rows: map[int64]string{},
		cfg: consumer.Config{Brokers: s.kafka.ListenAddrs(), Topics: []string{topic}, Name: "index", Logger: slog.New(slog.DiscardHandler)},
	}
}

// follow keeps the index equal to the table until ctx ends. Its error then wraps the cause.
func (x *index) follow(ctx context.Context) error {
	c, err := consumer.New(x.cfg)
	if err != nil {
		return err
	}
	return c.Run(ctx, consumer.Sync[int64, string]{Table: x.table, Load: x.db.load, Upsert: x.upsert, Delete: x.remove})
}

func (x *index) upsert(_ context.Context, found []consumer.Item[int64, string]) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	before := len(x.rows)
	for _, item := range found {
		x.rows[item.ID] = item.Row
	}
	x.written += len(found)
	if len(x.rows) > before {
		x.grew = time.Now()
	}
	return nil
}

func (x *index) remove(_ context.Context, missing []consumer.Ref[int64]) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, ref := range missing {
		delete(x.rows, ref.ID)
	}
	x.written += len(missing)
	return nil
}

// progress returns how many rows were written or deleted, and when a new row was last added.
func (x *index) progress() (written int, grew time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.written, x.grew
}

// comparison is the result of comparing the index with the table.
type comparison struct {
	rows  int // the number of rows in the table
	wrong int // the number of rows that are missing in the index, differ there, or exist only there
}

// compare waits until the index has handled all messages that are in Kafka, and compares it with the table, row by row.
func (x *index) compare(ctx context.Context) (comparison, error) {
	var behind error
	ok, err := until(ctx, func() (bool, int) {
		asking, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		behind = consumer.Barrier(asking, x.cfg)
		written, _ := x.progress()
		return behind == nil, written
	})
	if err == nil && !ok {
		err = behind
	}
	if err != nil {
		return comparison{}, fmt.Errorf("waiting for the index: %w", err)
	}
	table, err := x.db.load(ctx, nil)
	if err != nil {
		return comparison{}, fmt.Errorf("reading the table, to compare it with the index: %w", err)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return compare(table, x.rows), nil
}

func compare(table, index map[int64]string) comparison {
	c := comparison{rows: len(table)}
	only := maps.Clone(index)
	for id, row := range table {
		if has, is := index[id]; !is || has != row {
			c.wrong++
		}
		delete(only, id)
	}
	c.wrong += len(only)
	return c
}

// verdict returns nil if the index equals the table.
func (c comparison) verdict() error {
	if c.wrong > 0 {
		return fmt.Errorf("%s rows of the index are not as in the table, which has %s", grouped(c.wrong), grouped(c.rows))
	}
	return nil
}
