package postgres

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// TypeTables is typeTables for the tests that import the stores, which import this package.
func TypeTables(t *testing.T, selector source.Selector) (*Source, *pgx.Conn, []string) {
	r, _, tables := typeTables(t)
	return r.source(t, selector), r.conn, tables
}

// CheckOtherHosts runs the checks of the URL's other servers that a stream would run at these times
// after it opened, and returns the problems of the last one.
func CheckOtherHosts(t *testing.T, s *Source, after ...time.Duration) (found []kafkasync.Fault) {
	h, err := slot.ReadHistory(t.Context(), s.dialer)
	if err != nil {
		t.Fatal(err)
	}

	conn, err := server.Connect(t.Context(), s.dialer.PinnedToStream())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), conn)
	own, err := server.Identify(t.Context(), conn.PgConn())
	if err != nil {
		t.Fatal(err)
	}

	w := &slot.HostWatch{
		Slot: s.slot, Settings: s.dialer.Settings, Log: s.log,
		Own: own, PromotedAt: h.PromotedAt(), Flushed: func() pglogrepl.LSN { return h.Server.LSN },
	}
	for _, d := range after {
		found = w.Check(t.Context(), time.Now().Add(d))
	}
	return found
}

// AwaitStandbys is awaitStandbys on the source's server.
func AwaitStandbys(ctx context.Context, s *Source) error {
	return awaitStandbys(ctx, s.dialer.Settings, server.SyncState{})
}

// Dialer returns the dialer of the source's connections.
func Dialer(s *Source) *server.Dialer { return s.dialer }
