package postgres

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestCatalogClient_ReusesConnection(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := &dualFormatReader{conn: catalogConn(t, "CREATE TABLE pair (a int, b int, PRIMARY KEY (b, a))")}
	var table uint32
	if err := r.conn.QueryRow(t.Context(), "SELECT 'pair'::regclass::oid").Scan(&table); err != nil {
		t.Fatal(err)
	}
	c := &catalogClient{conn: r.conn.Config()}
	ask := func(want ...string) (process uint32) {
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
	first := ask("b", "a")
	r.run(t, "ALTER TABLE pair DROP CONSTRAINT pair_pkey, ADD PRIMARY KEY (a, b)")
	if second := ask("a", "b"); second != first {
		t.Errorf("got the processes %d and %d, want one connection", first, second)
	}
	r.run(t, "SELECT pg_terminate_backend(pid) "+others)
	r.await(t, "SELECT count(*) = 0 "+others)
	if third := ask("a", "b"); third == first {
		t.Errorf("got process %d again, which has ended", third)
	}
	r.await(t, "SELECT count(*) = 0 "+others) // it is closed when no question follows
}
