package stores

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestDeleteGuard_HoldsTruncateButNoDeleteOfJoinedTable(t *testing.T) {
	line := func(kind sourcetest.Kind, note string) sourcetest.Step {
		return sourcetest.Step{Kind: kind, Row: sourcetest.OrderLineRow(1, 1, note)}
	}
	setup := sim.StoreSetup{
		Query:   sim.OrderedItems,
		Prepare: func(s *sim.StoreCluster) { s.DB.Commit(sourcetest.Tx{line(sourcetest.Update, "ordered")}) },
	}

	sim.RunStore(t, setup, func(s *sim.StoreCluster) {
		s.DB.Commit(sourcetest.Tx{line(sourcetest.Delete, "")})
		s.AwaitFollowing(time.Minute, sim.OrderedItems)

		s.DB.Commit(sourcetest.Tx{line(sourcetest.Insert, "ordered")})
		s.AwaitFollowing(time.Minute, sim.OrderedItems)

		before := s.Target.Visible(true)
		s.DB.Commit(sourcetest.Tx{line(sourcetest.Delete, ""), line(sourcetest.Truncate, "")})
		s.AwaitStore(time.Minute, "withheld deletes", func(one api.Store) bool {
			return one.Reconciliation != nil && one.Reconciliation.HeldDeletes > 0
		})
		s.ExpectUnchanged(before, 10*time.Second)
	})
}
