package capture

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
)

func TestCatalogClient_ReusesConnection(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t, "CREATE TABLE pair (a int, b int, PRIMARY KEY (b, a))")
	var table uint32
	if err := conn.QueryRow(t.Context(), "SELECT 'pair'::regclass::oid").Scan(&table); err != nil {
		t.Fatal(err)
	}

	c := &catalogClient{conn: conn.Config()}
	describe := func(want ...string) (process uint32) {
		t.Helper()
		got, err := c.Describe(t.Context(), table)
		if err != nil || !slices.Equal(got.PrimaryKey, want) {
			t.Errorf("got the key %q and %v, want %q", got.PrimaryKey, err, want)
		}
		err = c.withConn(t.Context(), func(_ context.Context, conn *pgx.Conn) error {
			process = conn.PgConn().PID()
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return process
	}

	const others = "FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
	first := describe("b", "a")

	pgtest.Exec(t, conn, "ALTER TABLE pair DROP CONSTRAINT pair_pkey, ADD PRIMARY KEY (a, b)")
	if second := describe("a", "b"); second != first {
		t.Errorf("got the processes %d and %d, want one connection", first, second)
	}

	pgtest.Exec(t, conn, "SELECT pg_terminate_backend(pid) "+others)
	await(t, conn, "SELECT count(*) = 0 "+others)
	if third := describe("a", "b"); third == first {
		t.Errorf("got process %d again, want a new connection", third)
	}

	await(t, conn, "SELECT count(*) = 0 "+others) // it is closed when no question follows
}

// await waits until a query returns true.
func await(t *testing.T, conn *pgx.Conn, query string) {
	t.Helper()
	for done := false; !done; wait.For(t.Context(), 10*time.Millisecond) {
		if err := conn.QueryRow(t.Context(), query).Scan(&done); err != nil {
			t.Fatalf("%s: %v", query, err)
		}
	}
}
