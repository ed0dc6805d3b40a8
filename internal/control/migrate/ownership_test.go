package migrate

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

func TestPlan_GivesInstallationAnIDOnlyIfItHasNone(t *testing.T) {
	idOf := func(s *state.State) string { return state.OwnershipBucket().Get(s, state.InstallationKey) }

	first, second := idOf(migrated(t)), idOf(migrated(t))
	kept := idOf(migrated(t, state.OwnershipBucket().Put(state.InstallationKey, "old")))

	if first == "" || first == second || kept != "old" {
		t.Errorf("got %q and %q for two new clusters, and %q for an old one; want two ids, and old", first, second, kept)
	}
}

func TestPlan_LetsOnlyPipelinesThatHaveRunKeepTheirTopics(t *testing.T) {
	s := migrated(t, grant("new"), grant("shop"), state.Commit{Pipeline: "shop", Epoch: 1, N: 1, Position: "0/1"})

	inheritances := state.InheritancesBucket().All(s)
	predecessors := state.PredecessorsBucket().Get(s, state.InstallationKey)
	if len(inheritances) != 1 || inheritances["shop"] != state.InheritsAll || !slices.Equal(predecessors, []string{""}) {
		t.Errorf("got the inheritances %q and the predecessors %q, want all for shop, and the unnamed one", inheritances, predecessors)
	}

	if got := state.PredecessorsBucket().All(migrated(t, grant("new"))); len(got) > 0 {
		t.Errorf("got the predecessors %q of a new cluster, want none", got)
	}
}
