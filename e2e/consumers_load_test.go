package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// itemRows selects the rows in the form that the consumers store.
const itemRows = "SELECT id, name || ' ' || n FROM items"

const itemSchema = "CREATE TABLE items (id bigserial PRIMARY KEY, owner int NOT NULL, " +
	"name text NOT NULL, n int NOT NULL DEFAULT 0); CREATE INDEX ON items (owner)"

// someItems inserts rows for each writer.
const someItems = `INSERT INTO items (owner, name) SELECT i %% %d, (ARRAY['teapot','kettle','cup'])[1 + i %% 3] ` +
	`FROM generate_series(1, %d) i`

// itemLoad writes random transactions to the table "items" until it is closed.
type itemLoad struct {
	url     string
	seed    uint64
	opened  uint64 // number of calls of open
	closing chan struct{}
	wait    sync.WaitGroup

	mu     sync.Mutex
	done   map[string]int // statements of committed transactions, by kind
	failed error
}

const (
	itemWriters    = 3
	itemTxInterval = 30 * time.Millisecond // per writer
	itemsPerWriter = 150                   // approximately
)

// open starts the writers. It may be called again after close.
func (l *itemLoad) open(t testing.TB) {
	t.Helper()
	l.closing = make(chan struct{})
	l.opened++
	for w := range itemWriters {
		rng := rand.New(rand.NewPCG(l.seed, l.opened<<8|uint64(w)))
		l.wait.Go(func() {
			if err := l.write(t.Context(), w, rng); err != nil {
				l.mu.Lock()
				l.failed = err
				l.mu.Unlock()
			}
		})
	}
}

// close stops the writers and waits for their transactions.
func (l *itemLoad) close(t testing.TB) {
	t.Helper()
	close(l.closing)
	l.wait.Wait()
	if l.failed != nil {
		t.Fatal(l.failed)
	}
}

// note counts statements by kind.
func (l *itemLoad) note(kinds ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, kind := range kinds {
		l.done[kind]++
	}
}

func (l *itemLoad) write(ctx context.Context, owner int, rng *rand.Rand) error {
	conn, err := pgx.Connect(ctx, l.url)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()

	tick := time.NewTicker(itemTxInterval)
	defer tick.Stop()
	for {
		select {
		case <-l.closing:
			return nil
		case <-tick.C:
		}
		if err := l.transact(ctx, conn, owner, rng); err != nil {
			return err
		}
	}
}

// itemSteps are the statements of a transaction. Each touches only the writer's own rows, so
// writers never block each other.
var itemSteps = []struct{ kind, sql string }{
	{"INSERT", "INSERT INTO items (owner, name) SELECT $1::int, 'teapot' FROM generate_series(1, $2::int % 10)"},
	{"INSERT", "INSERT INTO items (owner, name) SELECT $1::int, 'cup' FROM generate_series(1, $2::int % 20)"},
	{"UPDATE", "UPDATE items SET n = n + 1 WHERE id = " + oneItem},
	{"UPDATE", "UPDATE items SET name = 'kettle' WHERE id = " + oneItem},
	{"UPDATE of all", "UPDATE items SET n = n + 1 WHERE owner = $1 AND $2::int >= 0"},
	{"DELETE", "DELETE FROM items WHERE id = " + oneItem},
	{"DELETE of many", "DELETE FROM items WHERE owner = $1 AND id % 10 = $2::int % 10"},
	{"change of the key", "UPDATE items SET id = nextval('items_id_seq') WHERE id = " + oneItem},
	{
		"upsert",
		"INSERT INTO items SELECT * FROM items WHERE id = " + oneItem +
			" ON CONFLICT (id) DO UPDATE SET n = items.n + 1",
	},
}

const oneItem = "(SELECT id FROM items WHERE owner = $1 ORDER BY id LIMIT 1 OFFSET $2)"

func (l *itemLoad) transact(ctx context.Context, conn *pgx.Conn, owner int, rng *rand.Rand) error {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return err
	}

	var did []string
	for range 1 + rng.IntN(3) {
		step := itemSteps[rng.IntN(len(itemSteps))]
		did = append(did, step.kind)
		if _, err := tx.Exec(ctx, step.sql, owner, rng.IntN(itemsPerWriter)); err != nil {
			_ = tx.Rollback(ctx)
			return ignoreExpected(fmt.Errorf("%s: %w", step.sql, err))
		}
	}

	if rng.IntN(15) == 0 {
		return tx.Rollback(ctx)
	}
	if err := tx.Commit(ctx); err != nil {
		return ignoreExpected(err)
	}

	l.note(append(did, "transaction")...)
	return nil
}
