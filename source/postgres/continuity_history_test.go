package postgres_test

import (
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestOpen_NeedsHistoryFileOnlyAfterPromotion(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	server := startServer(t, nil)
	db := connectTo(t, server.url("postgres"), "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, before := db.prepareFirstStart(t, columns{"public.t": nil})

	server.becomeStandby(t)
	must(t, server.Promote(t.Context()))
	must(t, os.Remove(query(t, db.url, "SHOW data_directory")+"/pg_wal/00000002.history"))

	_, err := s.Open(t.Context(), before, memory.AfterPipelineRestart())
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "no file pg_wal/00000002.history") {
		t.Errorf("on an earlier timeline: got %v, want to wait for the file", err)
	}

	db = connectTo(t, db.url, "SELECT pg_drop_replication_slot('postgres')")
	p := db.startStream(t, columns{"public.t": nil})
	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "public.t c id=1")
}
