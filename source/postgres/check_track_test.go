package postgres_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestCheck_AdvisesCheapestLoggingOfTrackedColumns(t *testing.T) {
	tier.Set(t, tier.Postgres)
	const (
		index = "CREATE UNIQUE INDEX CONCURRENTLY"
		full  = `ALTER TABLE "public"."orders" REPLICA IDENTITY FULL;`
	)

	for name, c := range map[string]struct {
		table   string
		ignored []string
		want    string
	}{
		"text":              {table: "(id int PRIMARY KEY, state text NOT NULL)", want: index},
		"an enum":           {table: "(id int PRIMARY KEY, state mood NOT NULL)", want: index},
		"an existing index": {table: "(id int PRIMARY KEY, state text NOT NULL, UNIQUE (state, id))", want: `ALTER TABLE "public"."orders" REPLICA IDENTITY USING`},
		"NULL":              {table: "(id int PRIMARY KEY, state text)", want: full},
		"a document":        {table: "(id int PRIMARY KEY, state jsonb NOT NULL)", want: full},
		"with ignore":       {table: "(id int PRIMARY KEY, state text NOT NULL, n int)", ignored: []string{"n"}, want: full},
		"partitions": {
			table: "(id int PRIMARY KEY, state text NOT NULL) PARTITION BY RANGE (id); " +
				"CREATE TABLE orders_1 PARTITION OF orders FOR VALUES FROM (1) TO (2); CREATE TABLE orders_2 PARTITION OF orders DEFAULT",
			want: `ALTER TABLE "public"."orders_1" REPLICA IDENTITY FULL;`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newCheckFixture(t, sharedDatabase(t))
			p.runSQL(t, "CREATE TYPE mood AS ENUM ('open'); CREATE TABLE orders "+c.table+"; ALTER TABLE orders OWNER TO "+p.role+";")
			p.rules = rules{payload: map[string][]string{"public.orders": nil}, tracked: []string{"state"}, ignored: c.ignored}

			found := p.requireProblem(t, fails, "T06", "public.orders lacks the tracked column state")
			if !strings.HasPrefix(found.SQL, c.want) {
				t.Errorf("got %q, want it to begin with %q", found.SQL, c.want)
			}

			p.runSQL(t, found.Fix)
			p.requireNoProblems(t)
		})
	}
}

func TestCheck_RefusesTrackedColumnThatWALLacks(t *testing.T) {
	tier.Set(t, tier.Postgres)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, "ALTER TABLE products ADD code text GENERATED ALWAYS AS (lower(name)) STORED;")

	p.rules.tracked = []string{"name", "slug"}
	p.requireProblem(t, fails, "T06", "public.products has no column slug")

	p.rules.tracked = []string{"code"}
	p.requireProblem(t, fails, "T06", "does not send generated columns of public.products (code)")
}
