package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// Each of these problems would silently lose changes if the first start ignored it. Startup and
// Check share their conditions, so the tests of Check have the full list of cases.
func TestFirstStart_RejectsSetupThatLosesChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct {
		name   string
		schema []string
		wanted columns
		want   string
	}{
		{
			"a primary key outside of the replica identity", []string{
				"CREATE TABLE t (id int PRIMARY KEY, email text NOT NULL UNIQUE)",
				"ALTER TABLE t REPLICA IDENTITY USING INDEX t_email_key",
			}, columns{"public.t": nil}, "lacks id",
		},
		{"no table at all", nil, columns{"public.t": nil}, "no table of database"},
		{
			"a publication with a filter", []string{
				"CREATE TABLE t (id int PRIMARY KEY)",
				`DO $$ BEGIN EXECUTE format('CREATE PUBLICATION %I FOR TABLE t WHERE (id > 100) WITH (publish_via_partition_root = true)', current_database()); END $$`,
			}, columns{"public.t": nil}, "includes only the rows of public.t that match (id > 100)",
		},
		{
			"a publication that leaves deletes out", []string{
				"CREATE TABLE t (id int PRIMARY KEY)",
				`DO $$ BEGIN EXECUTE format('CREATE PUBLICATION %I FOR TABLE t WITH (publish = ''insert'')', current_database()); END $$`,
			}, columns{"public.t": nil}, "omits some of the operations",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, c.schema...)
			_, err := db.newSource(t, c.wanted).PrepareFirstStart(t.Context(), sourcetest.NewState())
			if kafkasync.ClassOf(err) == kafkasync.Retry || !strings.Contains(err.Error(), c.want) ||
				!strings.Contains(err.Error(), "to fix: ") {
				t.Errorf("got %v, want a fault with %q and its fix", err, c.want)
			}
		})
	}
}

func TestStream_StopsWhenReplicaIdentityLosesNeededColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, email text NOT NULL UNIQUE)")
	p := db.startStream(t, columns{"public.t": nil})

	db.run(t,
		"INSERT INTO t VALUES (1, 'a')",
		"ALTER TABLE t REPLICA IDENTITY USING INDEX t_email_key",
		"UPDATE t SET id = 2")
	err := p.readUntilError(t)
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), `lacks column "id"`) {
		t.Errorf("got %v, want a stop that names the column", err)
	}
}

func TestFirstStart_WaitsForSlotThatIsStillBeingCreated(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")

	open, err := pgx.Connect(t.Context(), db.url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = open.Close(context.WithoutCancel(t.Context())) }()
	if _, err := open.Exec(t.Context(), "BEGIN; SELECT pg_current_xact_id()"); err != nil {
		t.Fatal(err)
	}

	s := db.newSource(t, columns{"public.t": nil})
	// If a node is killed while it creates the slot, its walsender does not notice, because it
	// waits for the open transaction. The next node finds the same state as here, where the first
	// call still runs.
	type answer struct {
		head source.Position
		err  error
	}
	made := make(chan answer, 1)
	go func() {
		head, err := s.PrepareFirstStart(t.Context(), sourcetest.NewState())
		made <- answer{head, err}
	}()

	// The slot is visible before it is consistent. For that it waits for the open transaction.
	eventually(t, func() bool {
		return query(t, db.url, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = current_database()") == "1"
	})
	head, err := s.PrepareFirstStart(t.Context(), sourcetest.NewStateAfterCrashInSetup())
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "still being created") {
		t.Fatalf("got %q %v, want to wait for the slot", head, err)
	}

	if _, err := open.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	first := <-made
	if first.err != nil {
		t.Fatal(first.err)
	}
	if head, err = s.PrepareFirstStart(t.Context(), sourcetest.NewStateAfterCrashInSetup()); err != nil ||
		head != first.head {
		t.Errorf("got %q %v, want %q", head, err, first.head)
	}
}

func TestPublication_TableThatCannotBeAddedDoesNotBlockOtherTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	limited, _ := db.withLimitedRole(t, "FOR TABLE t")

	s, memory, head := limited.prepareFirstStart(t, columns{
		"public.t": nil, "public.keyless": {"n"}, "public.unlogged": nil, "public.foreign": nil,
	})
	db.run(t,
		"CREATE TABLE keyless (n int)",
		"CREATE UNLOGGED TABLE unlogged (id int PRIMARY KEY)",
		`CREATE TABLE "foreign" (id int PRIMARY KEY)`,
		"INSERT INTO keyless VALUES (1)",
		"UPDATE keyless SET n = 2",
		"INSERT INTO t VALUES (1)")

	openRecorder(t, s, head, memory.AfterPipelineRestart()).wantLines(t, "public.t c id=1")
	if got, want := s.Tables(), []string{"public.t"}; !slices.Equal(got, want) {
		t.Errorf("got the covered tables %q, want %q", got, want)
	}
}

// The start is repeated every few seconds, and each attempt would write an error to the server's
// log, with a statement that names every table.
func TestPublication_DDLIsNotAttemptedWithoutPrivileges(t *testing.T) {
	tier.Set(t, tier.Integration)
	const add = "ALTER PUBLICATION %s ADD TABLE ONLY \"public\".\"t\";"
	for _, c := range []struct{ name, prepare, want string }{
		{"no publication, another's table", "GRANT CREATE ON DATABASE %[1]s TO %[1]s", "CREATE PUBLICATION %s FOR TABLE"},
		{"no publication, no right to create one", "ALTER TABLE t OWNER TO %[1]s", "GRANT CREATE ON DATABASE %s TO"},
		{
			"another's publication",
			"ALTER TABLE t OWNER TO %[1]s; CREATE PUBLICATION %[1]s WITH (publish_via_partition_root = true)", add,
		},
		{
			"its publication, another's table",
			"CREATE PUBLICATION %[1]s WITH (publish_via_partition_root = true); ALTER PUBLICATION %[1]s OWNER TO %[1]s",
			add,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")

			name := db.conn.Config().Database
			role := pgx.Identifier{name}.Sanitize()
			db.run(t, "CREATE ROLE "+role+" LOGIN REPLICATION")
			t.Cleanup(func() {
				if _, err := db.conn.Exec(context.WithoutCancel(t.Context()), "DROP OWNED BY "+role+"; DROP ROLE "+role); err != nil {
					t.Error(err)
				}
			})
			db.run(t, fmt.Sprintf(c.prepare, role))

			s, err := postgres.New(
				postgres.Config{URL: strings.Replace(db.url, "postgres@", name+"@", 1), Slot: name, Publication: name},
				postgres.Options{
					Application: "kafkasync test", Logger: slog.New(slog.DiscardHandler),
					Selector: columns{"public.t": nil},
				})
			if err != nil {
				t.Fatal(err)
			}

			_, err = s.PrepareFirstStart(t.Context(), sourcetest.NewState())
			var asked *pgconn.PgError
			if kafkasync.ClassOf(err) != kafkasync.Wait || errors.As(err, &asked) ||
				!strings.Contains(err.Error(), fmt.Sprintf(c.want, role)) {
				t.Errorf("got %v, want to wait for %s, and no error of the server", err, c.want)
			}
		})
	}
}

// rulesSelector is a selector with a rule that skips public.skipped.
type rulesSelector struct{ columns }

func (s rulesSelector) MissingNamedTables([]string) []string { return nil }
func (s rulesSelector) AnyRuleMatches(table string) bool {
	return s.Captures(table) || table == "public.skipped"
}

func TestOpen_FailsIfCapturedTableWasRemovedFromConfigFile(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t,
		"CREATE TABLE t (id int PRIMARY KEY)",
		"CREATE TABLE skipped (id int PRIMARY KEY)",
		"CREATE TABLE u (id int PRIMARY KEY)")
	memory := sourcetest.NewState()

	head, err := db.newSource(t, rulesSelector{
		columns{"public.t": nil, "public.u": nil, "public.skipped": nil},
	}).PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	_, err = db.newSource(t, rulesSelector{columns{"public.u": nil}}).Open(t.Context(), head,
		memory.AfterPipelineRestart())
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "public.t") ||
		strings.Contains(err.Error(), "public.skipped") {
		t.Errorf("got %v, want to wait for the rule of public.t, and not for the one that is skipped", err)
	}
}

func TestStream_StopsWhenPublicationIsDropped(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s := db.newSource(t, columns{"public.t": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	db.run(t, "DROP PUBLICATION "+pgx.Identifier{db.conn.Config().Database}.Sanitize())
	if _, err = s.Open(t.Context(), head, memory.AfterPipelineRestart()); kafkasync.ClassOf(err) != kafkasync.Stop {
		t.Errorf("got %v, want a stop", err)
	}
}

// A fast shutdown waits until the client of each walsender has received the whole WAL.
func TestStream_AllowsServerShutdownWhileNextIsNotCalled(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	server := startServer(t, nil)
	if err := server.CreateDatabase(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}

	db := &database{url: server.url("shop")}
	var err error
	if db.conn, err = pgx.Connect(t.Context(), db.url); err != nil {
		t.Fatal(err)
	}
	db.run(t, "CREATE TABLE t (id int PRIMARY KEY)")

	p := db.startStream(t, columns{"public.t": nil})
	eventually(t, func() bool { // the monitor is connected
		return query(t, db.url,
			"SELECT count(*) FROM pg_stat_activity WHERE application_name = 'kafkasync test' AND backend_type = 'client backend'") == "1"
	})

	db.run(t, "INSERT INTO t VALUES (1)")
	if err := db.conn.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	server.stop(t) // fails if it takes longer than a minute
	err = p.readUntilError(t)
	if kafkasync.ClassOf(err) != kafkasync.Retry {
		t.Errorf("got %v, want a retry", err)
	}
}
