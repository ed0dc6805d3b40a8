package store

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestReplicaLoads_UsePrimaryForWhatReplicaLacks(t *testing.T) {
	down := func(r *replicaFixture) { r.upAt = time.Now().Add(time.Hour) }
	for name, test := range map[string]struct {
		rows, fromPrimary int
		setUp             func(*replicaFixture)
	}{
		"a bulk change":  {500, 0, func(*replicaFixture) {}},
		"an edit":        {100, 100, func(*replicaFixture) {}},
		"the default":    {500, 500, func(r *replicaFixture) { r.generation.store.cfg.ReplicaLoads = false }},
		"a filtered row": {500, 1, func(r *replicaFixture) { r.afterReplay = func() { delete(r.replica.rows, key(7)) } }},
		"an outage":      {500, 500, down},
		"a failed load":  {500, 500, func(r *replicaFixture) { r.afterReplay = func() { down(r) } }},
	} {
		withReplica(t, test.rows, func(t *testing.T, r *replicaFixture) {
			gen := r.generation
			gen.store.cfg.ReplicaLoads = true
			test.setUp(r)
			for i, name := range []string{"new", "newer"} { // each batch needs a fresh position
				r.setRows(0, test.rows, name)
				docs := newDocumentsWithVersion(slices.Sorted(maps.Keys(r.rows)), int64(10+2*i))
				err := gen.loaderFor(t.Context(), len(docs)).loadDocumentsFromDB(t.Context(), docs, func(loaded []target.Document, rejected map[string]error) error {
					return gen.writeLoadedDocuments(t.Context(), loaded, rejected)
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			if r.loads != 2*test.fromPrimary || r.countDifferences() != 0 {
				t.Errorf("%s: got %d loads from the primary and %d differences, want %d and 0", name, r.loads, r.countDifferences(), 2*test.fromPrimary)
			}
		})
	}
}
