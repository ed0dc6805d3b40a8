package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestUnpublishTableSQL_RemovesOnlyThatTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t,
		`CREATE SCHEMA "My Shop"`,
		`CREATE TABLE "My Shop"."or""d.ers" (id int PRIMARY KEY)`,
		"CREATE TABLE kept (id int PRIMARY KEY)")
	name := `"` + db.conn.Config().Database + `"`
	db.run(t, `CREATE PUBLICATION `+name+` FOR TABLE "My Shop"."or""d.ers", kept`)
	s := db.newSource(t, sourcetest.Selector{Prefix: "public."})

	db.run(t, s.UnpublishTableSQL(`My Shop.or"d.ers`))
	if got := db.publishedTables(t); got != "kept" {
		t.Errorf("got %s left in the publication, want kept", got)
	}
}

// publishedTables returns the tables in the database's publications.
func (db *database) publishedTables(t *testing.T) string {
	t.Helper()
	return query(t, db.url,
		"SELECT coalesce(string_agg(tablename, ',' ORDER BY tablename), '') FROM pg_publication_tables")
}

// execUntilSuccess runs a statement until it succeeds.
func (db *database) execUntilSuccess(t *testing.T, statement string) {
	t.Helper()
	eventually(t, func() bool {
		_, err := db.conn.Exec(t.Context(), statement)
		return err == nil
	})
}

// Primary keys are not inherited. If the child were published too, an UPDATE of the parent would
// fail.
func TestPublication_OmitsKeylessChildTableSoUpdatesOfParentStillWork(t *testing.T) {
	tier.Set(t, tier.Integration)
	const (
		schema = "CREATE TABLE events (id int PRIMARY KEY, v int)"
		child  = "CREATE TABLE events_old () INHERITS (events)"
		update = "UPDATE events SET v = v + 1"
	)
	wanted := columns{"public.events": nil}

	t.Run("at the first start", func(t *testing.T) {
		db := newDatabase(t, schema, child, "INSERT INTO events_old VALUES (1, 0)")
		p := db.startStream(t, wanted)

		db.run(t, update, "INSERT INTO events VALUES (2, 0)")
		p.wantLines(t, "public.events c id=2")
		if got := db.publishedTables(t); got != "events" {
			t.Errorf("got %s published, want events", got)
		}
	})

	t.Run("added later", func(t *testing.T) {
		db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
		p := db.startStream(t, columns{"public.t": nil, "public.events": nil})

		db.run(t, "BEGIN", schema, child, "INSERT INTO events_old VALUES (1, 0)", "COMMIT")
		eventually(t, func() bool { return slices.Contains(covered(p.memory), "public.events") })
		db.run(t, update)
		if got := db.publishedTables(t); got != "events,t" {
			t.Errorf("got %s published, want events,t", got)
		}
	})

	t.Run("published by an earlier release", func(t *testing.T) {
		db := newDatabase(t, schema, child, "INSERT INTO events_old VALUES (1, 0)")
		name := quoted(db.conn.Config().Database)
		p := db.startStream(t, wanted)
		db.closeRecorder(t, p)

		db.run(t, "ALTER PUBLICATION "+name+" ADD TABLE events_old")
		if _, err := db.conn.Exec(t.Context(), update); err == nil {
			t.Fatal("got no error from the application's update, want it to fail before the repair")
		}

		p = db.resumeStream(t, wanted, p)
		db.run(t, update, "INSERT INTO events VALUES (2, 0)")
		p.wantLines(t, "public.events c id=2")
		if gaps := p.memory.Gaps(); len(gaps) != 0 {
			t.Errorf("got the gaps %+v, want none: public.events was published all the time", gaps)
		}
	})
}

// In the middle of a migration a table has no primary key. The application's updates fail until the
// table has left the publication.
func TestUnpublish_TableStaysUnpublishedUntilItHasKeyAgain(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, v int)", "CREATE TABLE u (id int PRIMARY KEY)")
	s := db.newSource(t, columns{"public.t": nil, "public.u": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	p := openRecorder(t, s, head, memory.AfterPipelineRestart())

	db.run(t, "INSERT INTO t VALUES (1, 0)", "INSERT INTO u VALUES (1)")
	p.wantLines(t, "public.t c id=1", "public.u c id=1")

	db.run(t, "ALTER TABLE t DROP CONSTRAINT t_pkey")
	db.execUntilSuccess(t, "UPDATE t SET v = 1")
	eventually(t, func() bool { return strings.Contains(fmt.Sprint(s.CaptureProblems()["public.t"]), "no primary key") })
	// The entry becomes "public.t until ...".
	eventually(t, func() bool { return covered(p.memory)[0] != "public.t" })

	db.run(t, "INSERT INTO u VALUES (2)")
	p.wantLines(t, "public.t c id=1", "public.u c id=1", "public.u c id=2")

	db.run(t, "ALTER TABLE t ADD PRIMARY KEY (id)")
	awaitGap(t, p.memory, "public.t")
	db.run(t, "UPDATE t SET v = 2")
	p.wantLines(t, "public.t c id=1", "public.u c id=1", "public.u c id=2", "public.t u id=1")
	eventually(t, func() bool { return len(s.CaptureProblems()) == 0 })
}

// A pipeline that is paused or has stopped does not open a stream.
func TestUnpublish_RemovesKeylessTableWhileNotStreaming(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t,
		"CREATE TABLE t (id int PRIMARY KEY, v int)",
		"CREATE TABLE u (id int PRIMARY KEY)",
		"INSERT INTO t VALUES (1, 0)")
	wanted := columns{"public.t": nil, "public.u": nil}
	p := db.startStream(t, wanted)
	db.closeRecorder(t, p)
	s := db.newSource(t, wanted)

	db.run(t, "ALTER TABLE t DROP CONSTRAINT t_pkey")
	elsewhere := "1" + p.pos // on another server, whose publication may not be ours
	if err := s.UnpublishTablesWithFailingDML(t.Context(), elsewhere); err != nil || db.publishedTables(t) != "t,u" {
		t.Errorf("got %s published and error %v, want t,u and nil", db.publishedTables(t), err)
	}

	if err := s.UnpublishTablesWithFailingDML(t.Context(), p.pos); err != nil {
		t.Fatal(err)
	}
	db.execUntilSuccess(t, "UPDATE t SET v = 1")
	if got := db.publishedTables(t); got != "u" {
		t.Errorf("got %s published, want u", got)
	}
	if why := fmt.Sprint(s.CaptureProblems()["public.t"]); !strings.Contains(why, "primary key") {
		t.Errorf("got %q as the reason why t is not published, want the missing primary key", why)
	}

	db.run(t, "ALTER TABLE t ADD PRIMARY KEY (id)")
	p = db.resumeStream(t, wanted, p)
	if gap := awaitGap(t, p.memory, "public.t"); gap.To == "" {
		t.Errorf("got the gap %+v, want one that ends", gap)
	}
}

// If the role lacks the privileges to take a table out, the reason in CaptureProblems contains the
// statement that helps.
func TestUnpublish_SuggestsSQLIfTableCannotBeRemovedFromPublication(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct{ name, publication, want string }{
		{"everything is published", "FOR ALL TABLES", "REPLICA IDENTITY FULL;"},
		{"its schema is published", "FOR TABLES IN SCHEMA public", "REPLICA IDENTITY FULL;"},
		{"another's publication", "FOR TABLE t, u", `DROP TABLE ONLY "public"."t";`},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, v int)", "CREATE TABLE u (id int PRIMARY KEY)")
			limited, _ := db.withLimitedRole(t, c.publication)
			s, memory, head := limited.prepareFirstStart(t, columns{"public.t": nil, "public.u": nil})
			p := openRecorder(t, s, head, memory.AfterPipelineRestart())

			db.run(t, "ALTER TABLE t DROP CONSTRAINT t_pkey")
			var why string
			eventually(t, func() bool {
				err := s.CaptureProblems()["public.t"]
				why = fmt.Sprint(err)
				return err != nil
			})
			if !strings.Contains(why, "the application's UPDATE and DELETE on public.t fail") ||
				!strings.Contains(why, c.want) {
				t.Fatalf("got %q, want the failing updates named, and %s", why, c.want)
			}

			_, fix, _ := strings.Cut(why, "to fix: ")
			if _, statement, ok := strings.Cut(fix, "publication: "); ok {
				fix = statement
			}
			db.run(t, fix, "UPDATE t SET v = 1", "INSERT INTO u VALUES (1)")
			for !slices.Contains(p.lines, "public.u c id=1") {
				p.readLines(t, len(p.lines)+1)
			}
		})
	}
}

// A publication of another role may be shared, and its tables may be there for other subscribers.
func TestUnpublish_LeavesUncapturedTableInPublicationOwnedByAnotherRole(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE theirs (n int)")
	name := quoted(db.conn.Config().Database)
	other := quoted(db.conn.Config().Database + "_other")

	db.run(t,
		"CREATE ROLE "+other,
		fmt.Sprintf("CREATE PUBLICATION %s FOR TABLE t, theirs WITH (publish_via_partition_root = true)", name),
		"GRANT CREATE ON DATABASE "+name+" TO "+other,
		"ALTER PUBLICATION "+name+" OWNER TO "+other)
	t.Cleanup(func() { db.runAtEnd(t, "DROP OWNED BY "+other+" CASCADE", "DROP ROLE "+other) })

	s := db.newSource(t, columns{"public.t": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	openRecorder(t, s, head, memory.AfterPipelineRestart())

	why := fmt.Sprint(s.CaptureProblems()["public.theirs"])
	if !strings.Contains(why, `DROP TABLE ONLY "public"."theirs";`) {
		t.Errorf("got %q, want the statement that takes it out", why)
	}
	if got := db.publishedTables(t); got != "t,theirs" {
		t.Errorf("got %s published, want t,theirs", got)
	}
}

// lockInOtherSession runs a statement that locks a table in another session, as VACUUM and CREATE
// INDEX CONCURRENTLY do for hours.
func (db *database) lockInOtherSession(t *testing.T, statement string) {
	t.Helper()
	other, err := pgx.Connect(t.Context(), db.url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Close(context.WithoutCancel(t.Context())) })
	if _, err := other.Exec(t.Context(), "BEGIN; "+statement); err != nil {
		t.Fatal(err)
	}
}

// Maintenance on a table holds the lock needed to add it to the publication. Other tables must
// still be streamed and added.
func TestPublication_LockedTableDoesNotBlockOthers(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	p := db.startStream(t, wanted)
	db.closeRecorder(t, p)

	db.run(t, "CREATE TABLE a (id int PRIMARY KEY)")
	db.lockInOtherSession(t, "LOCK TABLE a IN SHARE UPDATE EXCLUSIVE MODE")
	wanted["public.a"], wanted["public.b"] = nil, nil
	s := db.newSource(t, wanted)

	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	stream, err := s.Open(ctx, p.pos, p.memory.AfterPipelineRestart())
	if err != nil {
		t.Fatalf("got %v, want the other table to be read", err)
	}
	p = &streamRecorder{stream: stream, memory: p.memory.AfterPipelineRestart(), pos: p.pos}
	defer func() { _ = stream.Close() }()

	db.run(t, "CREATE TABLE b (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
	p.wantLines(t, "public.t c id=1")
	eventually(t, func() bool { return slices.Equal(covered(p.memory), []string{"public.b", "public.t"}) })
}

// At the first start a single statement locks all tables. While it waits for one of them, an ALTER
// TABLE of another one waits for us, and all queries of that table wait behind the ALTER TABLE.
func TestFirstStart_DoesNotWaitForLocks(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE a (id int PRIMARY KEY)", "CREATE TABLE b (id int PRIMARY KEY)")
	db.lockInOtherSession(t, "LOCK TABLE b IN SHARE UPDATE EXCLUSIVE MODE")

	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	_, err := db.newSource(t, columns{"public.a": nil, "public.b": nil}).PrepareFirstStart(ctx, sourcetest.NewState())
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "a table is locked") {
		t.Errorf("got %v, want to wait for the lock", err)
	}
}

// Releases before May 2025 send the changes of the new table only over a new connection, if our
// role may not change the publication.
func TestStream_CapturesTableThatAdministratorAddsToPublication(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	reader, role := db.withLimitedRole(t, "FOR TABLE t")
	s, memory, head := reader.prepareFirstStart(t, columns{"public.t": nil, "public.late": nil})
	p := openRecorder(t, s, head, memory.AfterPipelineRestart())

	db.run(t,
		"CREATE TABLE late (id int PRIMARY KEY)",
		"INSERT INTO late VALUES (1)",
		"ALTER PUBLICATION "+role+" ADD TABLE late")

	// follow reads like a node: it confirms each position, and opens a new stream after an error.
	follow := func() {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		var b source.Batch
		err := p.stream.Next(ctx, &b)
		for i := range b.Changes {
			p.lines = append(p.lines, formatChange(&b.Changes[i]))
		}
		if b.Pos != "" {
			p.pos = b.Pos
			err = errors.Join(err, p.stream.Confirm(t.Context(), b.Pos))
		}
		if err != nil && ctx.Err() == nil {
			t.Logf("the stream has ended: %v", err)
			_ = p.stream.Close()
			p = openRecorder(t, s, p.pos, p.memory.AfterPipelineRestart())
		}
	}

	deadline := time.Now().Add(time.Minute)
	for !slices.Contains(covered(p.memory), "public.late") && time.Now().Before(deadline) {
		follow()
	}

	db.run(t, "INSERT INTO late VALUES (2)")
	for !slices.Contains(p.lines, "public.late c id=2") && time.Now().Before(deadline) {
		follow()
	}
	if gaps := p.memory.Gaps(); !slices.Contains(p.lines, "public.late c id=2") || len(gaps) != 1 ||
		gaps[0].Table != "public.late" {
		t.Errorf("got the changes %q and the gaps %+v, want the second row, and a gap with the first", p.lines, gaps)
	}
}
