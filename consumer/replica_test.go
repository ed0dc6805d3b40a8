package consumer_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestAwaitReplica_WaitsUntilChangeIsVisible(t *testing.T) {
	tier.Set(t, tier.Kafka)
	primary, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeServer(t, primary) })

	replica, err := primary.StartStandby(t.Context(), devstack.PostgresConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeServer(t, replica) })

	there, here := connect(t, primary), connect(t, replica)
	execute(t, there, "CREATE TABLE products (id int)")
	var before string
	if err := there.QueryRow(t.Context(), "SELECT pg_current_wal_lsn()::text").Scan(&before); err != nil {
		t.Fatal(err)
	}
	if err := replica.WaitReplayed(t.Context(), before); err != nil {
		t.Fatal(err)
	}

	execute(t, here, "SELECT pg_wal_replay_pause()")
	// The commit record starts at or after this position. Read it after the pause: the primary also
	// writes WAL on its own, so the replica may have passed an earlier position.
	const insert = "INSERT INTO products VALUES (1) RETURNING pg_current_wal_insert_lsn()::text"
	if err := there.QueryRow(t.Context(), insert).Scan(&before); err != nil {
		t.Fatal(err)
	}
	batch := []kafkasync.Message{{Op: kafkasync.Created, Pos: before}, {Op: kafkasync.Updated}}

	if err := consumer.AwaitReplica(t.Context(), batch, primaryQuery(there)); err != nil {
		t.Errorf("on the primary: got %v, want nil", err)
	}

	soon, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := consumer.AwaitReplica(soon, batch, primaryQuery(here)); !errors.Is(err, context.DeadlineExceeded) ||
		!strings.Contains(err.Error(), before) {
		t.Errorf("on a paused replica: got %v, want a timeout that names %s", err, before)
	}

	execute(t, here, "SELECT pg_wal_replay_resume()")
	if err := consumer.AwaitReplica(t.Context(), batch, primaryQuery(here)); err != nil {
		t.Errorf("after the replay: got %v, want nil", err)
	}

	var n int
	if err := here.QueryRow(t.Context(), "SELECT count(*) FROM products").Scan(&n); err != nil || n != 1 {
		t.Errorf("got %d rows on the replica (%v), want 1", n, err)
	}
}

func closeServer(t *testing.T, server *devstack.Postgres) {
	t.Helper()
	if err := server.Close(); err != nil {
		t.Error(err)
	}
}

func connect(t *testing.T, server *devstack.Postgres) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), server.URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
	return conn
}

func execute(t *testing.T, conn *pgx.Conn, sql string) {
	t.Helper()
	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

func primaryQuery(conn *pgx.Conn) func(context.Context, string) (bool, error) {
	return func(ctx context.Context, query string) (seen bool, err error) {
		// The end of ctx must not close the connection.
		err = conn.QueryRow(context.WithoutCancel(ctx), query).Scan(&seen)
		return seen, err
	}
}

func TestSeenQuery_TellsIfTransactionIsVisibleOnMySQLAndMariaDB(t *testing.T) {
	tier.Set(t, tier.Integration)
	tests := map[string]struct {
		server   func(testing.TB) *devstack.MySQL
		position string // of the last transaction
		next     func(position string) string
	}{
		"MySQL": {
			devtest.MySQL,
			"SELECT REGEXP_REPLACE(REGEXP_SUBSTR(@@GLOBAL.gtid_executed, '^[^,]*'), ':.*-', ':')",
			func(position string) string { return position + "00" },
		},
		"MariaDB": {
			devtest.MariaDB, "SELECT @@GLOBAL.gtid_current_pos",
			func(position string) string { return position + "00" },
		},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			server := test.server(t)
			database := devtest.DatabaseOnMySQL(t, server)
			for _, sql := range []string{
				"CREATE TABLE products (id int PRIMARY KEY)", "INSERT INTO products VALUES (1)",
			} {
				if err := server.Exec(t.Context(), database, sql); err != nil {
					t.Fatal(err)
				}
			}

			ask := func(ctx context.Context, query string) (bool, error) {
				rows, err := server.Query(ctx, database, query)
				if err != nil {
					return false, err
				}
				return len(rows) == 1 && rows[0][0] == "1", nil
			}

			rows, err := server.Query(t.Context(), database, test.position)
			if err != nil {
				t.Fatal(err)
			}
			position := rows[0][0]

			for pos, want := range map[string]bool{position: true, test.next(position): false} {
				query, err := consumer.SeenQuery(pos)
				if err != nil {
					t.Fatal(err)
				}
				if seen, err := ask(t.Context(), query); seen != want || err != nil {
					t.Errorf("%s: got %t (%v), want %t", query, seen, err, want)
				}
			}
		})
	}
}

func TestReplicaCatchUpQuery_RejectsInvalidWALOrBinlogPosition(t *testing.T) {
	for _, pos := range []string{"", "binlog.000003:1234", "0/16B3748'; DROP TABLE products", "1-2", "3e11fa47:1"} {
		if query, err := consumer.SeenQuery(pos); err == nil {
			t.Errorf("%q: got the query %s, want an error", pos, query)
		}
	}

	const file = "binlog.000003:1234"
	batch := []kafkasync.Message{
		{Pos: "3e11fa47-71ca-11e1-9e33-c80aa9429562:7"},
		{Pos: file},
		{Pos: "3e11fa47-71ca-11e1-9e33-c80aa9429562:8"},
	}
	if err := consumer.AwaitReplica(t.Context(), batch, nil); err == nil ||
		!strings.Contains(err.Error(), `"`+file+`"`) {
		t.Errorf("got %v for a binlog file position, want an error that names %s", err, file)
	}
}

func TestAwaitReplica_ChecksOnlyTheLatestLSNsOrGTIDsOfBatch(t *testing.T) {
	const source, other = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "4e11fa47-71ca-11e1-9e33-c80aa9429562"
	tests := []struct {
		name  string
		batch []kafkasync.Message
		want  []string
	}{
		{"the last one of each delay", []kafkasync.Message{
			{Pos: "0/1"}, {
				Pos:     "0/A",
				Delayed: time.Minute,
			}, {Pos: "0/5"}, {}, {Pos: "0/9"}, {Pos: "0/B", Delayed: time.Minute}, {Pos: "0/2", Delayed: time.Hour},
		}, []string{"0/9", "0/B", "0/2"}},
		{
			"also the one before a merged delay message",
			[]kafkasync.Message{{Pos: "0/9"}, {Pos: "0/2", Delay: time.Minute, MergedDelay: true}},
			[]string{"0/9", "0/2"},
		},
		{
			"the last one of each domain",
			[]kafkasync.Message{{Pos: "0-1-7"}, {Pos: "3-1-2"}, {Pos: "0-1-8"}, {Pos: "3-1-3", Delayed: time.Minute}},
			[]string{"0-1-8", "3-1-2", "3-1-3"},
		},
		{"every GTID of MySQL, which a replica may apply in another order", []kafkasync.Message{
			{Pos: source + ":7"}, {Pos: source + ":7"}, {Pos: source + ":8"}, {Pos: source + ":10"}, {
				Pos:     source + ":5",
				Delayed: time.Minute,
			},
		}, []string{source + ":5:7-8:10"}},
		{"no GTID of an earlier primary, which a failover may have lost", []kafkasync.Message{
			{Pos: source + ":100"}, {
				Pos:     source + ":8",
				Delayed: time.Minute,
			}, {Pos: other + ":39"}, {Pos: other + ":40"},
		}, []string{source + ":8," + other + ":39-40"}},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var asked, want []string
			err := consumer.AwaitReplica(t.Context(), tt.batch, func(_ context.Context, query string) (bool, error) {
				asked = append(asked, query)
				return true, nil
			})

			for _, pos := range tt.want {
				query, err := consumer.SeenQuery(pos)
				if err != nil {
					t.Fatal(err)
				}
				want = append(want, query)
			}

			if err != nil || !slices.Equal(asked, want) {
				t.Errorf("got the queries %q (%v), want %q", asked, err, want)
			}
		})
	}
}
