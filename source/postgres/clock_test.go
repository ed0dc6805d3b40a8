package postgres_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestStream_MeasuresClockOffset(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	db.run(t,
		"CREATE FUNCTION clock_timestamp() RETURNS timestamptz RETURN pg_catalog.clock_timestamp() - interval '90 s'",
		"ALTER DATABASE "+quoted(db.conn.Config().Database)+" SET search_path = public, pg_catalog")
	clock := db.startStream(t, columns{"public.t": nil}).stream

	eventually(t, func() bool { return clock.ClockOffset() == -90*time.Second })
}
