package postgres

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
)

func TestTrace_SchemaFingerprintDetectsRelevantDDL(t *testing.T) {
	tier.Set(t, tier.Integration)
	const brands = `CREATE TABLE "Brands" (id int PRIMARY KEY, name text)`
	r := newDualFormatReader(t, brands, `CREATE TABLE local_brands () INHERITS ("Brands")`,
		`CREATE TABLE things (id int PRIMARY KEY, brand int) PARTITION BY RANGE (id)`,
		`CREATE TABLE things_0 PARTITION OF things FOR VALUES FROM (0) TO (10)`,
		`CREATE MATERIALIZED VIEW stock AS SELECT 1 AS id`, `INSERT INTO things VALUES (1, 1)`)
	s := r.source(t, pgtest.Select(pgtest.Columns{"public.things": {"id"}}))

	derive := func() *source.Trace {
		t.Helper()
		made, err := s.AnalyzeDependencies(t.Context(), source.Query{
			Table: "public.things",
			SQL:   `SELECT t.id, b.name FROM things t JOIN "Brands" b ON b.id = t.brand JOIN stock s ON s.id = t.id`,
		})
		if err != nil {
			t.Fatal(err)
		}
		return made
	}

	last := derive()
	for _, step := range []struct {
		sql     string
		harmful bool
	}{
		{`CREATE INDEX ON things (brand); CREATE INDEX ON "Brands" (name); ANALYZE; GRANT SELECT ON things TO PUBLIC`, false},
		{`ALTER TABLE "Brands" REPLICA IDENTITY FULL; REFRESH MATERIALIZED VIEW stock`, false},
		{`VACUUM FREEZE`, false},
		{`CREATE TABLE things_1 PARTITION OF things FOR VALUES FROM (10) TO (20)`, false},
		{`CREATE TABLE things_2 PARTITION OF things FOR VALUES FROM (20) TO (30) PARTITION BY HASH (id);
			CREATE TABLE things_2a (LIKE things);
			ALTER TABLE things_2 ATTACH PARTITION things_2a FOR VALUES WITH (MODULUS 1, REMAINDER 0)`, false},
		{`INSERT INTO things VALUES (11, 1), (21, 1)`, false},
		{`CREATE TABLE things_3 (LIKE things); INSERT INTO things_3 VALUES (31, 1);
			ALTER TABLE things ATTACH PARTITION things_3 FOR VALUES FROM (30) TO (40)`, true},
		{`ALTER TABLE things DETACH PARTITION things_3; UPDATE things_3 SET brand = 2;
			ALTER TABLE things ATTACH PARTITION things_3 FOR VALUES FROM (30) TO (40)`, true},
		{`DROP TABLE things_0; CREATE TABLE things_4 PARTITION OF things FOR VALUES FROM (40) TO (50)`, true},
		{`TRUNCATE things_2a`, true},
		{`ALTER TABLE local_brands NO INHERIT "Brands"; ALTER TABLE local_brands INHERIT "Brands"`, true},
		{`DROP TABLE local_brands`, true},
		{`ALTER TABLE "Brands" ADD new text; ALTER TABLE "Brands" DROP name; ALTER TABLE "Brands" RENAME new TO name`, true},
		{`ALTER TABLE things RENAME brand TO aside; ALTER TABLE things RENAME aside TO brand`, true},
		{`ALTER TABLE "Brands" ALTER name TYPE text USING upper(name)`, true},
		{`DROP TABLE "Brands"; ` + brands, true},
	} {
		r.run(t, step.sql)
		now := derive()
		if got := now.Identity != last.Identity && !slices.Contains(now.Earlier, last.Identity); got != step.harmful {
			t.Errorf("%s: got the identity %s with %v after %s, want a harmful change: %t",
				step.sql, now.Identity, now.Earlier, last.Identity, step.harmful)
		}
		if got, want := now.HasOnlyLostPartitions(last), strings.HasPrefix(step.sql, "DROP TABLE things_0"); got != want {
			t.Errorf("%s: got only lost partitions: %t, want %t", step.sql, got, want)
		}
		last = now
	}
}

func TestTrace_UsedIdentityIgnoresOnlyUnusedColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t,
		`CREATE TABLE "Brands" (id int PRIMARY KEY, name text, loud text GENERATED ALWAYS AS (upper(name)) STORED)`,
		`CREATE TABLE local_brands () INHERITS ("Brands")`,
		`CREATE TABLE things (id int PRIMARY KEY, brand int) PARTITION BY RANGE (id)`,
		`CREATE TABLE things_0 PARTITION OF things FOR VALUES FROM (0) TO (10)`,
		`CREATE TABLE stock (thing int PRIMARY KEY)`)
	s := r.source(t, pgtest.Select(pgtest.Columns{"public.things": {"id"}}))

	identity := func() string {
		trace, err := s.AnalyzeDependencies(t.Context(), source.Query{
			Table: "public.things",
			SQL:   `SELECT t.id, b.loud, s.* FROM things t JOIN "Brands" b ON b.id = t.brand JOIN stock s ON s.thing = t.id`,
		})
		if err != nil {
			t.Fatal(err)
		}
		return trace.UsedIdentity
	}

	for _, step := range []struct {
		sql     string
		changes bool
	}{
		{`ALTER TABLE things ADD note varchar(9) DEFAULT 'none'`, false},
		{`ALTER TABLE "Brands" ADD brand int`, false},
		{`ALTER TABLE things ALTER note TYPE text, ALTER note SET NOT NULL; ALTER TABLE things RENAME note TO remark`, false},
		{`ALTER TABLE things ALTER remark TYPE text USING upper(remark)`, true},
		{`ALTER TABLE things ADD brief int; ALTER TABLE things DROP brief`, true},
		{`ALTER TABLE things RENAME brand TO former; ALTER TABLE things ADD brand int`, true},
		{`ALTER TABLE "Brands" RENAME loud TO aside; ALTER TABLE "Brands" RENAME aside TO loud`, true},
		{`ALTER TABLE "Brands" RENAME name TO aside; ALTER TABLE "Brands" RENAME aside TO name`, true},
		{`ALTER TABLE stock ADD amount int`, true},
		{`ALTER TABLE things DETACH PARTITION things_0`, true},
	} {
		before := identity()
		r.run(t, step.sql)

		if got := identity() != before; got != step.changes {
			t.Errorf("%s: got a new identity: %t, want %t", step.sql, got, step.changes)
		}
	}
}

func TestTrace_RevisionShowsDefinitionThatWasRestored(t *testing.T) {
	tier.Set(t, tier.Integration)
	const view = `CREATE OR REPLACE VIEW rate AS SELECT 1 AS factor`
	const function = `CREATE OR REPLACE FUNCTION %s(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN %s; END'`

	r := newDualFormatReader(t, view, fmt.Sprintf(function, "net", "n"), fmt.Sprintf(function, "gross", "net(n)"),
		`CREATE TYPE mood AS ENUM ('a'); CREATE TYPE size AS ENUM ('a'); CREATE TYPE unread AS ENUM ('a');
			CREATE TYPE part AS (s size)`,
		`CREATE TABLE things (id int PRIMARY KEY, mood mood, parts part[], unread unread)`)
	s := r.source(t, pgtest.Select(pgtest.Columns{"public.things": {"id"}}))

	analyze := func() *source.Trace {
		trace, err := s.AnalyzeDependencies(t.Context(), source.Query{
			Table: "public.things",
			SQL:   `SELECT t.id, t.mood, t.parts, gross(r.factor) FROM things t, rate r`,
		})
		if err != nil {
			t.Fatal(err)
		}
		return trace
	}
	renameAndBack := func(enum string) string {
		return fmt.Sprintf(`ALTER TYPE %s RENAME VALUE 'a' TO 'b'; ALTER TYPE %[1]s RENAME VALUE 'b' TO 'a'`, enum)
	}

	for sql, want := range map[string]bool{
		view: true,
		`ALTER VIEW rate RENAME TO aside; ALTER VIEW aside RENAME TO rate`: true,
		fmt.Sprintf(function, "net", "n"):                                  true,
		renameAndBack("mood"):                                              true,
		renameAndBack("size"):                                              true,

		renameAndBack("unread"):          false,
		`GRANT SELECT ON rate TO PUBLIC`: false,
		`VACUUM FREEZE`:                  false,
		`CREATE SCHEMA tenant; ` + fmt.Sprintf(function, "tenant.net", "n"): false,
	} {
		before := analyze()
		r.run(t, sql)
		now := analyze()

		if got := now.Revision != before.Revision; got != want || now.Fingerprint != before.Fingerprint {
			t.Errorf("%s: got a new revision: %t, and the fingerprint %s; want %t, and %s",
				sql, got, now.Fingerprint, want, before.Fingerprint)
		}
	}
}
