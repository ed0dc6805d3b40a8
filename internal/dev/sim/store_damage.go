package sim

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const (
	// SpotRows is the size of a table that is many times larger than the sample.
	SpotRows = 1000
	// NoticeWithin is the time within which damage must be reported.
	NoticeWithin = 30 * time.Second
	// NoBackgroundPasses keeps those passes from repairing what a spot check has missed.
	NoBackgroundPasses = "background_share: off"
)

// RunSpotChecks runs a scenario on a store that has grown to SpotRows after its initial load.
func RunSpotChecks(t *testing.T, setup StoreSetup, scenario func(s *StoreCluster)) {
	t.Helper()
	RunStore(t, setup, func(s *StoreCluster) {
		s.DB.Commit(Steps(sourcetest.Insert, s.LastID+1, SpotRows, "an item"))
		s.LastID = SpotRows
		s.AwaitDocuments(time.Minute, AllItems)

		Sleep(record.IdleReportEvery) // the sample is saved
		scenario(s)
	})
}

// FifthOfIDs returns the IDs of the oldest, the newest or a random fifth of the rows.
func FifthOfIDs(which string, seed uint64) []int {
	ids := make([]int, SpotRows)
	for i := range ids {
		ids[i] = i + 1
	}

	switch which {
	case "newest":
		return ids[SpotRows*4/5:]
	case "random":
		rand.New(rand.NewPCG(seed, 0)).Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	}
	return ids[:SpotRows/5]
}

// DeleteDocuments deletes documents as another program would.
func (s *StoreCluster) DeleteDocuments(ids ...int) {
	for _, id := range ids {
		s.Target.Edit(strconv.Itoa(id), nil)
	}
}

// AwaitDamage waits until the store's damage has a state, and is listed as a problem.
func (s *StoreCluster) AwaitDamage(timeout time.Duration, state api.DamageState) *api.Damage {
	s.T.Helper()
	one := s.AwaitStore(timeout, "damage that is "+string(state), func(one api.Store) bool {
		return one.Damage != nil && one.Damage.State == state
	})

	if problems := fmt.Sprint(health.SingleStoreProblems(&one)); !strings.Contains(problems, "is damaged") {
		s.T.Errorf("got the problems %s, want the damage", problems)
	}
	return one.Damage
}
