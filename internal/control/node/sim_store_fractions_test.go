package node_test

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// typeGuesser takes the field name for an integer, even after MapAsDouble.
type typeGuesser struct {
	target.MappingChecker

	doubles sync.Map // the fields of MapAsDouble, by generation
}

func (*typeGuesser) CheckMapping(context.Context) ([]kafkasync.Finding, error) { return nil, nil }

func (*typeGuesser) FindCutFields(_ context.Context, _ string, docs []target.Document) ([]string, error) {
	if slices.ContainsFunc(docs, func(d target.Document) bool { return bytes.Contains(d.Body, []byte("2.5")) }) {
		return []string{"name"}, nil
	}
	return nil, nil
}

func (*typeGuesser) JudgeCutFields(_ context.Context, _ string, fields []string) ([]string, []kafkasync.Finding, error) {
	return fields, nil, nil
}

func (g *typeGuesser) MapAsDouble(_ context.Context, generation string, fields []string) error {
	g.doubles.Store(generation, fields[0])
	return nil
}

func TestStore_ReindexesOnceForCutFraction(t *testing.T) {
	guesser := &typeGuesser{}
	setup := storeSetup{prepare: func(s *simStoreCluster) { s.target.guesser = guesser }}

	simulateStore(t, setup, func(s *simStoreCluster) {
		requireDoubleAfter := func(cause func()) {
			former := s.liveGeneration()
			cause()
			s.awaitSwitchFrom(former)

			repaired := s.liveGeneration()
			sleep(20 * time.Second)
			if field, _ := guesser.doubles.Load(repaired); field != "name" || s.liveGeneration() != repaired {
				t.Fatalf("got the double %v in %s, and then %s, want name, and no further reindex", field, repaired, s.liveGeneration())
			}
		}

		requireDoubleAfter(func() { s.db.Commit(steps(sourcetest.Update, 1, 1, "2.5")) })
		requireDoubleAfter(func() { s.mustCommand("stores/search/rebuild", api.ManageStore{}) })
	})
}
