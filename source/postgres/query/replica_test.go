package query

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

func TestReplicaPosition_OnlyAnUnsupportedFeatureIsPermanent(t *testing.T) {
	for code, want := range map[string]bool{"0A000": true, "57014": false} {
		if err := classifyPositionError(&pgconn.PgError{Code: code}); errors.Is(err, errors.ErrUnsupported) != want {
			t.Errorf("SQLSTATE %s: got %v, want a permanent refusal: %t", code, err, want)
		}
	}
}

// The session's own functions write an LSN as Postgres 19 does.
func TestServerPositions_AcceptPaddedLSN(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t, "SET search_path = public, pg_catalog",
		"CREATE FUNCTION pg_current_wal_lsn() RETURNS text RETURN '0/016B3748'",
		"CREATE FUNCTION pg_current_wal_insert_lsn() RETURNS text RETURN '0/016B3748'",
		"CREATE FUNCTION pg_walfile_name(lsn text) RETURNS text RETURN pg_walfile_name(lsn::pg_lsn)")

	id, err := server.Identify(t.Context(), conn.PgConn())
	if err != nil || id.LSN != 0x16B3748 {
		t.Errorf("got the identity %+v %v, want the LSN 0/16B3748", id, err)
	}

	at, err := (&documentConn{conn: conn}).queryVisibleWALPosition(t.Context())
	if err != nil || at.LSN != 0x16B3748 {
		t.Errorf("got the visible position %+v %v, want the LSN 0/16B3748", at, err)
	}
}
