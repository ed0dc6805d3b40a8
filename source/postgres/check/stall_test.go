package check

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

func TestReleaseSlot_KeepsConnectionIfServerStalls(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	conn := pgtest.Connect(t, `CREATE TEMP VIEW pg_replication_slots AS
		SELECT * FROM pg_catalog.pg_replication_slots WHERE (SELECT pg_sleep(1.5)) IS NOT NULL`)
	c := &checker{conn: conn, slot: &slot.State{Name: "shop"}}

	c.releaseSlot(t.Context(), pgtest.Connect(t).PgConn())

	if err := conn.Ping(t.Context()); err != nil {
		t.Errorf("got %v, want a connection for the remaining checks", err)
	}
}

func TestCheck_FailoverFixLeadsToPrimaryEvenIfItDidNotAnswer(t *testing.T) {
	settings, err := pgx.ParseConfig("postgres://cdc@db1:5432,db2:5433/shop")
	if err != nil {
		t.Fatal(err)
	}

	for primary, want := range map[string]string{
		"db2:5433": `'host=db2 port=5433 user=cdc `,
		"":         `'host=db1,db2 port=5432,5433 target_session_attrs=primary user=cdc `,
	} {
		c := &checker{settings: settings, slot: &slot.State{Name: "shop"}}
		reportSlotWithoutFailover(c, primary, true)

		if got := c.All()[0].Fix; !strings.Contains(got, want) {
			t.Errorf("primary %q: got the fix %s, want %s in it", primary, got, want)
		}
	}
}
