package write_test

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

func TestReplicaLoads_UsePrimaryForWhatReplicaLacks(t *testing.T) {
	down := func(r *memtest.Replicated) { r.UpAt = time.Now().Add(time.Hour) }
	for name, test := range map[string]struct {
		rows, fromPrimary int
		setUp             func(*memtest.Replicated)
	}{
		"a bulk change": {500, 0, func(*memtest.Replicated) {}},
		"an edit":       {100, 100, func(*memtest.Replicated) {}},
		"the default":   {500, 500, func(*memtest.Replicated) {}},
		"a filtered row": {
			500,
			1,
			func(r *memtest.Replicated) { r.AfterReplay = func() { delete(r.Replica.Rows, memtest.Key(7)) } },
		},
		"an outage":     {500, 500, down},
		"a failed load": {500, 500, func(r *memtest.Replicated) { r.AfterReplay = func() { down(r) } }},
	} {
		t.Run(name, func(t *testing.T) {
			r := memtest.NewReplicated(memtest.New(test.rows))
			cfg := r.WriteConfig()
			if name != "the default" {
				cfg.ReplicaLoads = write.LargeBatches
			}
			loader := write.NewLoader(cfg, r)
			writer := write.NewWriter(cfg, loader)
			test.setUp(r)

			for i, name := range []string{"new", "newer"} { // each batch needs a fresh position
				r.SetRows(0, test.rows, name)
				docs := target.NewDocuments(slices.Sorted(maps.Keys(r.Rows)), int64(10+2*i))
				store := func(loaded []target.Document, rejected map[string]error) error {
					return writer.WriteLoaded(t.Context(), loaded, rejected)
				}
				err := loader.ForBatch(t.Context(), len(docs)).Load(t.Context(), docs, store)
				if err != nil {
					t.Fatal(err)
				}
			}

			if r.Loads != 2*test.fromPrimary || r.CountDifferences() != 0 {
				t.Errorf("%s: got %d loads from the primary and %d differences, want %d and 0",
					name, r.Loads, r.CountDifferences(), 2*test.fromPrimary)
			}
		})
	}
}

func TestReplicaLoads_RenewOldMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := memtest.NewReplicated(memtest.New(1))
		cfg := r.WriteConfig()
		cfg.ReplicaLoads = write.AllBatches
		from := write.NewLoader(cfg, r).AtNextMark(t.Context())

		for _, step := range []struct {
			after     time.Duration
			wantMarks int
		}{{0, 1}, {target.MaxLoadToWriteDelay / 2, 1}, {target.MaxLoadToWriteDelay / 2, 2}, {time.Second, 2}} {
			wait.For(t.Context(), step.after)

			docs := target.NewDocuments([]string{memtest.Key(0)}, 10)
			ignore := func([]target.Document, map[string]error) error { return nil }
			err := from.ForBatch(t.Context(), len(docs)).Load(t.Context(), docs, ignore)
			if err != nil || r.Replays != step.wantMarks || r.Loads != 0 {
				t.Fatalf("got %v, %d marks and %d loads from the primary, want nil, %d and 0",
					err, r.Replays, r.Loads, step.wantMarks)
			}
		}
	})
}
