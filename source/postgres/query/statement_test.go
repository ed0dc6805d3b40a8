package query

import (
	"context"
	"math"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// A joined aggregate is the most common query, and an outer filter would make the server scan the
// whole table for each row. No filter is pushed down into a materialized CTE.
func TestLoader_AvoidsTableScanInGroupBySubquery(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t,
		`CREATE TABLE things (id bigint PRIMARY KEY)`, `CREATE TABLE stars (thing bigint, n int)`,
		`INSERT INTO things SELECT generate_series(1, 5000)`,
		`INSERT INTO stars SELECT n % 5000 + 1, n % 5 FROM generate_series(1, 20000) n`,
		`CREATE INDEX ON stars (thing)`, `ANALYZE things, stars`)

	db := &Database{Dialer: &server.Dialer{Settings: conn.Config()}, Selector: pgtest.Select(pgtest.Columns{"public.things": {"id"}})}
	l := db.NewLoader(func() source.Position { return "" })
	defer l.Close(t.Context())

	for query, scans := range map[string]bool{
		"SELECT t.id, s.most FROM things t LEFT JOIN (SELECT thing, max(n) AS most FROM stars GROUP BY 1) s ON s.thing = t.id":    false,
		"WITH s AS MATERIALIZED (SELECT thing AS id, max(n) FROM stars WHERE thing IN (1, 2 /*ids*/) GROUP BY 1) SELECT * FROM s": false,
		"WITH s AS MATERIALIZED (SELECT thing AS id, max(n) FROM stars GROUP BY 1) SELECT * FROM s":                               true,
	} {
		err := l.WithConn(t.Context(), func(ctx context.Context, c *documentConn) error {
			s, err := c.prepareStatement(ctx, source.Query{Table: "public.things", SQL: query})
			if err != nil {
				return err
			}

			rows, _ := c.conn.Query(ctx, "EXPLAIN EXECUTE "+s.name+"('{7,8}')")
			lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
			if plan := strings.Join(lines, "\n"); strings.Contains(plan, "Seq Scan") != scans {
				t.Errorf("%s: got the plan\n%s\nwant a sequential scan: %t", query, plan, scans)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
}

func TestTxSnapshot_HandlesIDWraparound(t *testing.T) {
	p, err := parseTxSnapshot("4294967290:4294967300:4294967290,4294967299", "6", "0/5000")
	if err != nil {
		t.Fatal(err)
	}

	for c, want := range map[source.Commit]string{
		{Xid: math.MaxUint32 - 100}:           "visible",
		{Xid: math.MaxUint32 - 5}:             "running",
		{Xid: math.MaxUint32}:                 "visible",
		{Xid: 3}:                              "running",
		{Xid: 5, Pos: "0/4000"}:               "running",
		{Xid: 6}:                              "lacked",
		{Xid: math.MaxUint32, Pos: "0/60000"}: "lacked",
	} {
		got := "visible"
		if a := p.visibilityOfCommits([]source.Commit{c}); a.Running {
			got = "running"
		} else if len(a.Lacked) > 0 {
			got = "lacked"
		}
		if got != want {
			t.Errorf("%+v: got %s, want %s", c, got, want)
		}
	}
}
