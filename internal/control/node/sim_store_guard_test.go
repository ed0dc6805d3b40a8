package node_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestDeleteGuard_HoldsTruncateButNoDeleteOfJoinedTable(t *testing.T) {
	line := func(kind sourcetest.Kind, note string) sourcetest.Step {
		return sourcetest.Step{Kind: kind, Row: sourcetest.OrderLineRow(1, 1, note)}
	}
	setup := storeSetup{
		query:   orderedItems,
		prepare: func(s *simStoreCluster) { s.db.Commit(sourcetest.Tx{line(sourcetest.Update, "ordered")}) },
	}

	simulateStore(t, setup, func(s *simStoreCluster) {
		s.db.Commit(sourcetest.Tx{line(sourcetest.Delete, "")})
		s.awaitFollowing(time.Minute, orderedItems)

		s.db.Commit(sourcetest.Tx{line(sourcetest.Insert, "ordered")})
		s.awaitFollowing(time.Minute, orderedItems)

		before := s.target.visible(true)
		s.db.Commit(sourcetest.Tx{line(sourcetest.Delete, ""), line(sourcetest.Truncate, "")})
		s.awaitStore(time.Minute, "withheld deletes", func(one api.Store) bool {
			return one.Reconciliation != nil && one.Reconciliation.HeldDeletes > 0
		})
		s.expectUnchanged(before, 10*time.Second)
	})
}
