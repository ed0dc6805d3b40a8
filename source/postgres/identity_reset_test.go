package postgres_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

func TestResetIdentitySQL_SparesTablesThatNeedTheirIdentity(t *testing.T) {
	tier.Set(t, tier.Postgres)
	db := newDatabase(t, `
		CREATE TABLE plain (id int PRIMARY KEY);
		CREATE TABLE "Full" (id int PRIMARY KEY);
		CREATE TABLE indexed (id int PRIMARY KEY, slug text NOT NULL UNIQUE);
		CREATE TABLE keyless (id int);
		CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE);
		CREATE TABLE uncaptured (id int PRIMARY KEY);
		CREATE TABLE theirs (id int PRIMARY KEY);
		CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
		CREATE TABLE parted_1 PARTITION OF parted DEFAULT;
		CREATE TABLE their_parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
		CREATE TABLE their_parted_1 PARTITION OF their_parted DEFAULT;
		ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_slug_key;
		CREATE PUBLICATION other FOR TABLE theirs, their_parted WITH (publish_via_partition_root = true)`)
	for _, table := range []string{`"Full"`, "keyless", "deferred", "uncaptured", "theirs", "parted_1", "their_parted_1"} {
		db.run(t, "ALTER TABLE "+table+" REPLICA IDENTITY FULL")
	}

	s := db.newSource(t, columns{})
	captured := slicesx.Map([]string{"plain", "Full", "indexed", "keyless", "deferred", "theirs", "parted", "their_parted", "gone"},
		func(name string) string { return "public." + name })
	expect := func(when string, tables ...string) []string {
		t.Helper()
		want := slicesx.Map(tables, func(name string) string { return `ALTER TABLE "public"."` + name + `" REPLICA IDENTITY DEFAULT;` })
		got, err := s.ResetIdentitySQL(t.Context(), captured)
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("%s: got %q and %v, want %q", when, got, err, want)
		}
		return got
	}

	name := db.conn.Config().Database
	db.run(t, "CREATE PUBLICATION "+pgx.Identifier{name}.Sanitize()+` FOR TABLE "Full"`)
	expect("beside its own publication", "Full", "indexed", "parted_1")

	db.run(t, "SELECT pg_create_logical_replication_slot('"+name+"_2', 'pgoutput', true)")
	expect("if another slot may read that publication", "indexed", "parted_1")

	db.run(t, "SELECT pg_create_logical_replication_slot('"+name+"_3', 'test_decoding', true)")
	expect("beside a slot without a publication")

	db.run(t, "SELECT pg_drop_replication_slot('"+name+"_2'), pg_drop_replication_slot('"+name+"_3')")
	db.run(t, expect("without those slots", "Full", "indexed", "parted_1")...)
	expect("after the statements")
}
