package postgres

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// A copy of the disk has the system identifier and the timeline of its original, and stale rows.
func TestPin_RejectsDiskClone(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newDualFormatReader(t).source(t, allTablesSelector{})
	conn, original, err := s.dialer.connectForResume(t.Context(), walPosition{})
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(t.Context(), conn)
	s.dialer.followStream(original)
	loader := s.queries.newLoader(func() source.Position { return original.position() })
	defer loader.Close(t.Context())
	for _, id := range []string{s.StreamServerID(), "1"} {
		loader.FollowServer(id)
		if _, err := loader.QueryValue(t.Context(), "SELECT 1"); (err != nil) != (id == "1") {
			t.Errorf("a store that follows %s: got %v, want an error only for another server", id, err)
		}
	}
	original.started, original.lsn = "1", original.lsn+1<<40 // the test server plays the clone
	s.dialer.followStream(original)
	if _, err := s.Read(t.Context()); !errors.Is(err, errOtherServer) {
		t.Errorf("a backfill: got %v, want %v", err, errOtherServer)
	}
	ahead := s.queries.newLoader(original.position)
	defer ahead.Close(t.Context())
	if _, err := ahead.QueryValue(t.Context(), "SELECT 1"); !errors.Is(err, errOtherServer) {
		t.Errorf("a store: got %v, want %v", err, errOtherServer)
	}
	checkpoint := original
	checkpoint.lsn -= 1 << 40
	finder := s.NewAffectedDocumentFinder(checkpoint.position)
	defer finder.Close(t.Context())
	if err := finder.AwaitVisible(t.Context(), []source.Commit{{Xid: 3}}); err == nil {
		t.Error("a lookup: got no error, want one for another server")
	}
	if server, err := s.dialer.probeAddress(t.Context(), original); err != nil || server.Same {
		t.Errorf("a stream: got %+v and %v, want another server", server, err)
	}
}
