package raftstate_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/patch"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// TestSuite_DetectsPlantedBugs builds this package and package state with a bug, and expects the
// tests that should find it to fail: tests that cannot fail prove nothing.
func TestSuite_DetectsPlantedBugs(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()
	for bug, finders := range map[string][]string{
		"ignore_epoch":    {"TestApply_RejectedCommandChangesNothing", "TestState_MatchesReferenceModelUnderRandomCommands", "TestLease_FencedByNewerGrant"},
		"skip_barrier":    {"TestFailover_ResumesAtLastCommit"},
		"deposed_commits": {"TestFailover_FormerLeaderCannotCommitUnderOldLease"},
	} {
		t.Run(bug, func(t *testing.T) {
			t.Parallel()
			patch.AssertTestsFail(t, "testdata/"+bug+".patch", []string{".", "./state"}, finders...)
		})
	}
}
