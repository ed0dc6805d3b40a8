package write_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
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
			cfg.ReplicaLoads = name != "the default"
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
