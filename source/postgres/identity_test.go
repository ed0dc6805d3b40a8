package postgres

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// A copy of the disk has the system identifier and the timeline of its original, and stale rows.
func TestPin_RejectsDiskClone(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newDualFormatReader(t).source(t, pgtest.PrimaryKeys{})
	conn, original, err := s.dialer.ConnectForResume(t.Context(), server.Position{})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), conn)

	s.dialer.FollowStream(original)
	loader := s.queries.NewLoader(func() source.Position { return original.Encode() })
	defer loader.Close(t.Context())
	for _, id := range []string{s.StreamServerID(), "1"} {
		loader.FollowServer(id)
		if _, err := loader.QueryValue(t.Context(), "SELECT 1"); (err != nil) != (id == "1") {
			t.Errorf("a store that follows %s: got %v, want an error only for another server", id, err)
		}
	}

	original.Started = "1"
	original.LSN = original.LSN + 1<<40 // the test server plays the clone
	s.dialer.FollowStream(original)
	if _, err := s.Read(t.Context()); !errors.Is(err, server.ErrOtherServer) {
		t.Errorf("a backfill: got %v, want %v", err, server.ErrOtherServer)
	}

	ahead := s.queries.NewLoader(original.Encode)
	defer ahead.Close(t.Context())
	if _, err := ahead.QueryValue(t.Context(), "SELECT 1"); !errors.Is(err, server.ErrOtherServer) {
		t.Errorf("a store: got %v, want %v", err, server.ErrOtherServer)
	}

	checkpoint := original
	checkpoint.LSN -= 1 << 40
	finder := s.NewAffectedDocumentFinder(checkpoint.Encode)
	defer finder.Close(t.Context())
	if err := finder.AwaitVisible(t.Context(), []source.Commit{{Xid: 3}}); err == nil {
		t.Error("a lookup: got no error, want one for another server")
	}

	if found, err := s.dialer.ProbeAddress(t.Context(), original); err != nil || found.Same {
		t.Errorf("a stream: got %+v and %v, want another server", found, err)
	}
}
