package query

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
)

// The session's own function lets the server pass for another, between two statements.
func TestPin_FailsProofAndLoadOnAnotherServer(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t, "SET search_path = public, pg_catalog",
		"CREATE TABLE things (id bigint PRIMARY KEY)", "INSERT INTO things VALUES (1)",
		"CREATE TABLE started AS SELECT now() AS at",
		"CREATE FUNCTION pg_postmaster_start_time() RETURNS timestamptz STABLE RETURN (SELECT at FROM started)")

	c := &documentConn{conn: conn, selector: pgtest.Select(pgtest.Columns{"public.things": {"id"}})}
	if err := c.pin(t.Context()); err != nil {
		t.Fatal(err)
	}
	s, err := c.prepareStatement(t.Context(), source.Query{Table: "public.things"})
	if err != nil {
		t.Fatal(err)
	}

	load := func(id string) (rows int, err error) {
		key := documents.Key{{Kind: source.BigInt, Bytes: []byte(id)}}
		err = s.Run(t.Context(), []documents.Key{key}, nil, func(int, []source.Field) { rows++ })
		return rows, err
	}
	if rows, err := load("1"); rows != 1 || err != nil {
		t.Fatalf("on the first server: got %d rows and %v, want one", rows, err)
	}

	if _, err := conn.Exec(t.Context(), "UPDATE started SET at = at + '1 microsecond'"); err != nil {
		t.Fatal(err)
	}

	_, proofErr := c.queryVisibleWALPosition(t.Context())
	_, rowErr := load("1")
	_, missingErr := load("2")
	for what, err := range map[string]error{"the proof": proofErr, "a row": rowErr, "a missing row": missingErr} {
		if want := documents.OtherServerFault(); err == nil || err.Error() != want.Error() {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
	}
}
