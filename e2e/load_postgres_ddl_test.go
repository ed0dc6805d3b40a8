package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
)

// schemaChanger runs DDL during the load. It alters columns, indexes, types and partitions of
// captured tables, creates and drops tables, and removes tables from the publication.
type schemaChanger struct {
	load        *load
	sandbox     *sandbox
	publication string
	stop        chan struct{}
	wait        sync.WaitGroup
	failed      chan error
	did         sync.Map // counts by kind of change
}

func startSchemaChanger(t testing.TB, l *load, s *sandbox, publication string) *schemaChanger {
	t.Helper()
	d := &schemaChanger{
		load:        l,
		sandbox:     s,
		publication: publication,
		stop:        make(chan struct{}),
		failed:      make(chan error, 3),
	}

	ctx := t.Context()
	for i, work := range []func(context.Context, *pgx.Conn, *rand.Rand) error{
		d.alterTables, d.createTables, d.replace,
	} {
		d.wait.Go(func() {
			conn, err := l.connect(ctx)
			if err == nil {
				err = work(ctx, conn, rand.New(rand.NewPCG(l.seed, uint64(100+i))))
				_ = conn.Close(ctx)
			}
			if err != nil {
				d.failed <- fmt.Errorf("changing the schema: %w", err)
			}
		})
	}
	return d
}

// finish waits for the running statements, and returns the counts by kind of change.
func (c *schemaChanger) finish(t testing.TB) map[string]int64 {
	t.Helper()
	close(c.stop)
	c.wait.Wait()

	select {
	case err := <-c.failed:
		t.Fatal(err)
	default:
	}

	did := map[string]int64{}
	c.did.Range(func(what, n any) bool {
		did[what.(string)] = n.(*atomic.Int64).Load()
		return true
	})
	return did
}

func (c *schemaChanger) count(what string) {
	n, _ := c.did.LoadOrStore(what, new(atomic.Int64))
	n.(*atomic.Int64).Add(1)
}

// pause sleeps, and reports whether to continue.
func (c *schemaChanger) pause(ctx context.Context, t time.Duration) bool {
	timer := time.NewTimer(t)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-c.stop:
	case <-ctx.Done():
	}
	return false
}

func randomDuration(rng *rand.Rand, d time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(d)))
}

// run reports whether a statement took effect. A deadlock with the load is not an error.
func (c *schemaChanger) run(ctx context.Context, conn *pgx.Conn, what, sql string) (bool, error) {
	_, err := conn.Exec(ctx, sql)
	var pg *pgconn.PgError
	switch {
	case err == nil:
		c.count(what)
		return true, nil
	case !errors.As(err, &pg):
	case pg.Code == "40P01", // a deadlock
		// the table is already published, being published, or no longer published
		pg.Code == "42710", pg.Code == "23505", pg.Code == "42704":
		return false, nil
	}
	return false, fmt.Errorf("%s: %w", sql, err)
}

// alterTables alters tables that stay captured, which must lose no change.
func (c *schemaChanger) alterTables(ctx context.Context, conn *pgx.Conn, rng *rand.Rand) error {
	toggles := []struct {
		what    string
		on, off string
		is      bool
	}{
		{
			"column", "ALTER TABLE bent ADD COLUMN extra text NOT NULL DEFAULT 'z'",
			"ALTER TABLE bent DROP COLUMN extra", false,
		},
		{
			"first column", "ALTER TABLE bent DROP COLUMN first",
			"ALTER TABLE bent ADD COLUMN first int DEFAULT 1", false,
		},
		{"column's name", "ALTER TABLE bent RENAME note TO remark", "ALTER TABLE bent RENAME remark TO note", false},
		{"key's type", "ALTER TABLE numbers ALTER id TYPE bigint", "ALTER TABLE numbers ALTER id TYPE int", false},
		{"index", "CREATE INDEX bent_n ON bent (n)", "DROP INDEX bent_n", false},
		{
			"partition", "ALTER TABLE stock DETACH PARTITION leaves.stock_us",
			"ALTER TABLE stock ATTACH PARTITION leaves.stock_us FOR VALUES IN ('us')", false,
		},
	}

	const size = 5000
	leaves := int64(1)
	for c.pause(ctx, randomDuration(rng, 300*time.Millisecond)) {
		if c.load.ids.Load() > (leaves-1)*size {
			if err := c.addPartition(ctx, conn, leaves, size); err != nil {
				return err
			}
			leaves++
		}

		t := &toggles[rng.IntN(len(toggles))]
		sql := t.on
		if t.is {
			sql = t.off
		}

		done, err := c.run(ctx, conn, t.what, sql)
		if err != nil {
			return err
		}
		t.is = t.is != done
	}
	return nil
}

// addPartition adds a partition, alternately with PARTITION OF and ATTACH PARTITION.
func (c *schemaChanger) addPartition(ctx context.Context, conn *pgx.Conn, n, size int64) error {
	name := fmt.Sprintf("leaves.sales_%d", n)
	bounds := fmt.Sprintf("FOR VALUES FROM (%d) TO (%d)", n*size, (n+1)*size)
	sql := fmt.Sprintf("CREATE TABLE %s PARTITION OF sales %s", name, bounds)
	if n%2 == 0 {
		sql = fmt.Sprintf("CREATE TABLE %s (LIKE sales INCLUDING ALL); ALTER TABLE sales ATTACH PARTITION %[1]s %s",
			name, bounds)
	}

	for done := false; !done; {
		var err error
		if done, err = c.run(ctx, conn, "new partition", sql); err != nil {
			return err
		}
	}
	return nil
}

// createTables creates tables that a rule matches. Each is written to at once: by the transaction
// that creates it, by the load, and by a transaction that is older than the table.
func (c *schemaChanger) createTables(ctx context.Context, conn *pgx.Conn, rng *rand.Rand) error {
	old, err := c.load.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = old.Close(ctx) }()

	for n := 1; c.pause(ctx, randomDuration(rng, 4*time.Second)); n++ {
		k := singleKeyTable(fmt.Sprintf("late_%d", n), fmt.Sprintf("late_%d", n), "id", "$1")
		created := false
		var failed error
		_, err := c.load.transact(ctx, old, rng, func(s *step, ctx context.Context) error {
			err := s.run(ctx, "items", kafkasync.Created,
				"INSERT INTO items VALUES ($1) RETURNING id::text", c.load.ids.Add(1))
			if err != nil { // otherwise the transaction now has an XID
				return err
			}
			created, failed = c.create(ctx, conn, rng, k)
			if !created || failed != nil {
				return failed
			}

			c.pause(ctx, randomDuration(rng, 3*time.Second))
			for range 3 {
				if err := s.write(ctx, k); err != nil {
					return err
				}
			}
			return nil
		})

		if err := errors.Join(err, failed); err != nil {
			return err
		}

		if created && n%3 == 0 {
			if err := c.drop(ctx, conn, rng, k, rng.IntN(3) > 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// create reports whether the table exists: its transaction may have been rolled back.
func (c *schemaChanger) create(ctx context.Context, conn *pgx.Conn, rng *rand.Rand, k *loadTable) (bool, error) {
	var createdAt uint64
	created, err := c.load.transact(ctx, conn, rng, func(s *step, ctx context.Context) (err error) {
		_, err = s.tx.Exec(ctx,
			fmt.Sprintf("CREATE TABLE %s (id bigint PRIMARY KEY, n bigint NOT NULL DEFAULT 0)", k.table))
		if err != nil {
			return err
		}

		if createdAt, err = endOfWAL(ctx, s.tx); err != nil {
			return err
		}
		// An empty table would have no gap to show when capture began, and write need not insert.
		if err := s.run(ctx, k.name, kafkasync.Created, k.insert(), c.load.ids.Add(1)); err != nil {
			return err
		}
		for range rng.IntN(3) {
			if err := s.write(ctx, k); err != nil {
				return err
			}
		}
		return nil
	})

	if created {
		c.count("table")
		c.load.add(k, createdAt)
	}
	return created, err
}

// drop drops a table. If patient is set, it first waits until the table is captured.
func (c *schemaChanger) drop(ctx context.Context, conn *pgx.Conn, rng *rand.Rand, k *loadTable, patient bool) error {
	var gaps []span
	if patient {
		if !c.awaitCoverage(ctx, k.name) || !c.pause(ctx, randomDuration(rng, 2*time.Second)) {
			return nil
		}
		var problem string
		gaps, problem = c.sandbox.gapsIfCovered(ctx, c.load, k.name)
		if problem != "" {
			return nil // the node was killed, or is replaying its Raft log: the table stays
		}
	}

	c.load.remove(k)
	for done := false; !done; {
		var err error
		if done, err = c.run(ctx, conn, "drop", "DROP TABLE "+k.table); err != nil {
			return err
		}
	}

	ended, err := endOfWAL(ctx, conn)
	if err == nil {
		c.load.end(k.name, gaps, ended)
	}
	return err
}

// awaitCoverage reports whether the table became captured, which may not happen while the node is
// being killed.
func (c *schemaChanger) awaitCoverage(ctx context.Context, name string) bool {
	for range 200 {
		if _, problem := c.sandbox.gapsIfCovered(ctx, c.load, name); problem == "" {
			return true
		}
		if !c.pause(ctx, 100*time.Millisecond) {
			return false
		}
	}
	return false
}

// replace takes a table out of the publication for a while, and drops and creates another one.
func (c *schemaChanger) replace(ctx context.Context, conn *pgx.Conn, rng *rand.Rand) error {
	reborn := c.load.table("reborn")
	for c.pause(ctx, randomDuration(rng, 3*time.Second)) {
		if c.awaitCoverage(ctx, "swapped") {
			if err := c.swap(ctx, conn, rng); err != nil {
				return err
			}
		}

		if err := c.drop(ctx, conn, rng, reborn, true); err != nil {
			return err
		}
		for created := c.load.present("reborn").dropped == 0; !created; {
			var err error
			if created, err = c.create(ctx, conn, rng, reborn); err != nil {
				return err
			}
		}
	}
	return nil
}

// swap removes the table "swapped" from the publication and adds it again, unless the node does so
// first.
func (c *schemaChanger) swap(ctx context.Context, conn *pgx.Conn, rng *rand.Rand) error {
	at, err := endOfWAL(ctx, conn) // after the commit, the node may already have ended the gap
	if err != nil {
		return err
	}

	out, err := c.run(ctx, conn, "unpublish", "ALTER PUBLICATION "+c.publication+" DROP TABLE swapped")
	if !out {
		return err
	}

	c.load.interrupt("swapped", at)
	c.pause(ctx, randomDuration(rng, 3*time.Second))
	_, err = c.run(ctx, conn, "publish", "ALTER PUBLICATION "+c.publication+" ADD TABLE swapped")
	return err
}

// endOfWAL returns a position past everything committed.
func endOfWAL(ctx context.Context, q interface {
	QueryRow(context.Context, string, ...any) pgx.Row
},
) (uint64, error) {
	var text string
	if err := q.QueryRow(ctx, "SELECT pg_current_wal_insert_lsn()::text").Scan(&text); err != nil {
		return 0, err
	}
	return parseLSN(text)
}
