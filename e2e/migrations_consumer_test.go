package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
)

// tableCopy is a consumer's copy of a table, by message key.
type tableCopy struct {
	// A message can arrive before its commit is visible, and this test has no delay messages to
	// repair the stale load. So a statement holds loading for reading, and a load for writing.
	loading sync.RWMutex
	query   string // "" while the consumer's code waits for a migration of the key

	mu     sync.Mutex
	rows   map[string]copiedRow
	sweeps map[int64]bool
	resent map[string]bool // the keys of the messages that are not from the log
}

type copiedRow struct {
	text    string // "" if the row is deleted
	version int64
}

func newTableCopy(query string) *tableCopy {
	return &tableCopy{query: query, rows: map[string]copiedRow{}, sweeps: map[int64]bool{}, resent: map[string]bool{}}
}

// deploy replaces the consumer's query.
func (c *tableCopy) deploy(query string) {
	c.loading.Lock()
	defer c.loading.Unlock()
	c.query = query
}

// read returns the table's rows.
func (c *tableCopy) read(session sqlSession) (map[string]string, error) {
	c.loading.Lock()
	defer c.loading.Unlock()

	if c.query == "" {
		return nil, errors.New("the key is being migrated")
	}

	found, err := session(c.query)
	rows := map[string]string{}
	for _, row := range found {
		rows[row[0]] = row[1]
	}
	return rows, err
}

func (c *tableCopy) put(key, text string, version int64) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if version >= c.rows[key].version {
		c.rows[key] = copiedRow{text, version}
	}
}

func (c *tableCopy) keysBelow(version int64) (keys []string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for key, row := range c.rows {
		if row.text != "" && row.version < version {
			keys = append(keys, key)
		}
	}
	return keys
}

// count records a message if it is from a backfill.
func (c *tableCopy) count(m *kafkasync.Message) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if m.Sweep != 0 {
		c.sweeps[m.Sweep] = true
	}
	if m.Pos == "" {
		c.resent[string(m.Key)] = true
	}
}

func (c *tableCopy) resentKeys() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.resent))
}

func (c *tableCopy) forgetResentKeys() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.resent)
}

// resends returns how often the table was sent, the initial snapshot included.
func (c *tableCopy) resends() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.sweeps)
}

// diff describes how the copy differs from the table's rows; "" if it does not.
func (c *tableCopy) diff(want map[string]string) string {
	c.mu.Lock()
	defer c.mu.Unlock()

	keys := slices.Concat(slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(c.rows)))
	slices.Sort(keys)

	var wrong []string
	for _, key := range slices.Compact(keys) {
		if got := c.rows[key].text; got != want[key] {
			wrong = append(wrong, fmt.Sprintf("%s: got %q, want %q", key, got, want[key]))
		}
	}

	if len(wrong) == 0 {
		return ""
	}
	return fmt.Sprintf("%d rows, such as %s", len(wrong), strings.Join(wrong[:min(2, len(wrong))], "; "))
}

func (c *tableCopy) handler(table string, session sqlSession) consumer.Handler {
	return consumer.Sync[string, string]{
		Table: table,
		Load: func(_ context.Context, keys []string) (map[string]string, error) {
			rows, err := c.read(session)
			maps.DeleteFunc(rows, func(key, _ string) bool { return !slices.Contains(keys, key) })
			return rows, err
		},
		Upsert: func(_ context.Context, found []consumer.Item[string, string]) error {
			for _, item := range found {
				c.put(item.ID, item.Row, item.Version)
			}
			return nil
		},
		Delete: func(_ context.Context, missing []consumer.Ref[string]) error {
			for _, ref := range missing {
				c.put(ref.ID, "", ref.Version)
			}
			return nil
		},
		Truncate: func(_ context.Context, version int64) error {
			for _, key := range c.keysBelow(version) {
				c.put(key, "", version)
			}
			return nil
		},
		Stale: func(_ context.Context, version int64) ([]string, error) { return c.keysBelow(version), nil },
	}
}

// copyingConsumer is a running consumer. stop waits until it has ended.
type copyingConsumer struct {
	*consumer.Consumer

	stop func()
}

// wrappedHandler lets the library see that a handler consists of Syncs.
type wrappedHandler struct {
	consumer.HandlerFunc

	inner consumer.Handler
}

func (h wrappedHandler) Unwrap() consumer.Handler { return h.inner }

// startCopying runs a consumer, at most until the test ends. copies are keyed by the header table.
func startCopying(
	t *testing.T, cfg consumer.Config, session sqlSession, copies map[string]*tableCopy,
) copyingConsumer {
	tables := consumer.Tables{}
	for table, c := range copies {
		tables[table] = c.handler(table, session)
	}

	handle := func(ctx context.Context, batch []kafkasync.Message) error {
		var known []kafkasync.Message
		for _, m := range batch {
			c := copies[m.Table]
			if c == nil {
				continue // a wildcard also captures the tables that migrations work with
			}

			c.count(&m)
			m.Value = nil // Sync then takes the key for the id, whichever columns it has
			known = append(known, m)
		}

		if len(known) == 0 {
			return nil
		}
		return tables.Handle(ctx, known)
	}

	// Loads fail in the middle of a migration, and are retried.
	cfg.RetryMax = 200 * time.Millisecond
	cfg.Concurrency = 1
	cfg.Logger = slog.New(slog.DiscardHandler)

	c, err := consumer.New(cfg)
	must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- c.Run(ctx, wrappedHandler{handle, tables}) }()

	stop := sync.OnceFunc(func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the consumer: got %v, want it to run until it is stopped", err)
		}
	})
	t.Cleanup(stop)

	return copyingConsumer{c, stop}
}
