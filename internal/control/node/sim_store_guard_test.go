package node_test

import (
	"testing"
	"time"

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
		s.awaitStoreError(time.Minute, "kafkasync store adopt search")
		s.expectUnchanged(before, 10*time.Second)
	})
}
