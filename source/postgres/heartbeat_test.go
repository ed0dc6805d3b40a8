package postgres_test

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// fakeMessageLSNSQL makes pg_logical_emit_message of one database write its message, but return the
// given LSN, as reported for Aurora.
func fakeMessageLSNSQL(lsn string) string {
	return `DO $$ DECLARE emit regprocedure; BEGIN
		SELECT oid INTO STRICT emit FROM pg_proc WHERE proname = 'pg_logical_emit_message' AND proargtypes[2] = 'text'::regtype;
		EXECUTE format('ALTER FUNCTION %s RENAME TO emit', emit);
	END $$;
	CREATE FUNCTION pg_catalog.pg_logical_emit_message(bool, text, text) RETURNS pg_lsn LANGUAGE sql
		AS $$ SELECT emit($1, $2, $3); SELECT '` + lsn + `'::pg_lsn $$`
}

func TestCaughtUpCheck_IgnoresImplausibleLSNOfHeartbeat(t *testing.T) {
	tier.Set(t, tier.Integration)
	for name, lsn := range map[string]string{"too high": "B0234/7C794C04", "too low": "0/1"} {
		t.Run(name, func(t *testing.T) {
			db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", fakeMessageLSNSQL(lsn))
			s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})
			p := openRecorder(t, s, head, memory.AfterPipelineRestart())

			db.run(t, "SET synchronous_commit = off", "INSERT INTO t VALUES (1)")
			passed, err := s.NewCaughtUpCheck(t.Context(), head)
			if err != nil {
				t.Fatal(err)
			}

			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()

			changes := 0
			for at := head; !passed(at); {
				var b source.Batch
				if err := p.stream.Next(ctx, &b); err != nil {
					t.Fatalf("got %v at %s, want to catch up", err, at)
				}
				changes += len(b.Changes)
				at = cmp.Or(b.Pos, at)
			}
			if changes != 1 {
				t.Errorf("got %d changes once caught up, want the insert", changes)
			}
		})
	}
}
