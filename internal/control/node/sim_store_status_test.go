package node_test

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestStoreStatus_UndeletableOldIndexIsOnlyWarning(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		s.target.snapshotting.Store(true)
		s.deploy(upperItems)
		s.shows(2*time.Minute, "a warning, and no error", func(one api.Store) bool {
			return one.State != api.StoreWaiting && len(one.Warnings) == 1 && strings.Contains(one.Warnings[0].What, "snapshotted")
		})
		s.target.snapshotting.Store(false)
		s.shows(time.Minute, "neither a warning nor an old index", func(one api.Store) bool {
			return len(one.Warnings) == 0 && len(s.target.hidden()) == 0
		})
	})
}
