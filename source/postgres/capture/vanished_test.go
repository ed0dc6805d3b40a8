package capture

import (
	"maps"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
)

func TestTracker_ProvesDropOnlyIfOIDVanishesOnSameTimeline(t *testing.T) {
	tier.Set(t, tier.Postgres)

	captured := pgtest.Columns{"acme.gone": nil, "public.renamed": nil, "public.attached": nil, "public.lost": nil, "public.t": nil}
	ct := newTrackerFixture(t, pgtest.Select(captured),
		"CREATE SCHEMA acme",
		"CREATE TABLE acme.gone (id int PRIMARY KEY)",
		"CREATE TABLE renamed (id int PRIMARY KEY)",
		"CREATE TABLE attached (id int PRIMARY KEY)",
		"CREATE TABLE lost (id int PRIMARY KEY)",
		"CREATE TABLE t (id int PRIMARY KEY)",
		"CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY RANGE (id)")

	ct.run(t, "DROP SCHEMA acme CASCADE",
		"ALTER PUBLICATION shop DROP TABLE renamed",
		"ALTER TABLE renamed RENAME TO other",
		"ALTER TABLE parent ATTACH PARTITION attached DEFAULT")
	ct.refreshUntil(t, func() bool { return ct.covers("public.lost", "public.t") })

	ct.run(t, "DROP TABLE lost")
	ct.OnNewTimeline = true
	if _, err := ct.Start(t.Context(), ct.conn, ct.startPosition); err != nil {
		t.Fatal(err)
	}

	got := map[string]source.DropState{}
	for _, c := range ct.memory.CapturedTables() {
		if d := c.Drop(); c.AwaitsTruncate() && slices.Equal(d.PrimaryKey, []string{"id"}) {
			got[c.Table] = d.State
		}
	}
	if want := (map[string]source.DropState{"acme.gone": source.DropDue, "public.lost": source.DropUnproven}); !maps.Equal(got, want) {
		t.Errorf("got the drops %v, want %v", got, want)
	}
}
