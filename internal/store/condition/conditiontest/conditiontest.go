// Package conditiontest makes conditions of every kind, for the tests of what shows them.
package conditiontest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// Unknown is a kind that kinds.go does not list.
const Unknown condition.Kind = "unknown"

// Kinds returns all kinds of a store, by the names of their constants. It reads them from their
// source file, so that a new one is tested at once. root is the path to the module's root.
func Kinds(t *testing.T, root string) map[string]condition.Kind {
	t.Helper()
	return readKinds(t, root+"/internal/store/condition/kinds.go")
}

// ClusterKinds is like Kinds, for those that only the other parts of the cluster have.
func ClusterKinds(t *testing.T, root string) map[string]condition.Kind {
	t.Helper()
	return readKinds(t, root+"/internal/store/condition/kinds_cluster.go")
}

func readKinds(t *testing.T, file string) map[string]condition.Kind {
	t.Helper()

	kinds := map[string]condition.Kind{}
	text, err := os.ReadFile(file)
	for _, m := range regexp.MustCompile(`(\w+) +Kind = "(.+?)"`).FindAllStringSubmatch(string(text), -1) {
		kinds[m[1]] = condition.Kind(m[2])
	}

	if len(kinds) == 0 {
		t.Fatalf("got no kinds from %s and %v, want some", file, err)
	}
	return kinds
}

// New returns a condition with the usual effect of its kind, and with texts that no other has.
func New(store string, kind condition.Kind, generation string) condition.Condition {
	effects := map[condition.Effect][]condition.Kind{
		condition.NeedsApproval: {
			condition.ForeignTarget, condition.HeldQuery, condition.HeldSwitch, condition.AliasTaken,
			condition.HeldSweep, condition.HeldDeletes,
		},
		condition.Stale: {condition.Mismatch, condition.Rejected, condition.FailingTenants, condition.UncapturedTenants},
		condition.Blocks: {
			condition.Fails, condition.QueryFails, condition.PreviousQueryFails, condition.EmbeddingFails,
			condition.Paused, condition.NoProcess, condition.Removed, condition.InvalidConfig,
			condition.PipelineWaits, condition.PipelineStopped, condition.DataLost, condition.Moved,
		},
	}

	c := condition.Condition{Kind: kind, Effect: condition.Warns, Generation: generation}
	for effect, kinds := range effects {
		if slices.Contains(kinds, kind) {
			c.Effect = effect
		}
	}

	c.What = fmt.Sprintf("<%s in generation %s of %s>", kind, generation, store)
	c.Fix = "end " + c.What
	return c
}
