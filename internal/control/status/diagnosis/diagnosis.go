// Package diagnosis lists the conditions of the cluster's parts. For a store, Conditions joins those
// that its processes report with those that only the leader can see. OfCluster finds those of the
// other parts, in the files cluster*.go. The package has no state, and contacts nothing.
package diagnosis

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Facts is what the leader knows about a store. Only Store and Record must be set.
type Facts struct {
	Store   *api.Store // its measurements; its trouble is not set yet
	Record  *record.Record
	Reports record.Reports
	Own     condition.Set // of the leader's own work for the store

	Pipeline *api.Pipeline // nil if unknown
	Repairs  []api.Repair
	// Uncaptured holds why the pipeline skips a tenant's table, by generation and tenant.
	Uncaptured map[string]map[string]error

	HeardFromAll  bool   // the leader has had time to hear from every live process
	InConfig      bool   // the node's config file has the store
	InvalidConfig bool   // its stores section has an error
	MayOverwrite  bool   // an operator has allowed the takeover of another owner's target
	Embedded      bool   // the node runs the embedded broker
	PauseRisk     string // what a long pause costs

	Now time.Time
}

// producer returns the conditions of one kind, or of a few that exclude each other.
type producer func(*Facts) condition.Set

// Conditions returns the conditions of a store, sorted. The result is never nil.
func Conditions(f *Facts) condition.Set {
	// Among conditions of equal rank, the earlier producer's comes first.
	producers := []producer{
		paused, absentProcesses, reported, lostData, moved, stalledPipeline,
		rejected, failingTenants, uncapturedTenants,
		differentConfigs, untracked, missedDeletes,
	}

	all := condition.Set{}
	for _, produce := range producers {
		all = all.With(produce(f)...)
	}
	all = all.With(measured(f.Store, all, f.Now)...)

	for i := range all {
		all[i].Next = f.Record.Next != nil && all[i].Generation == f.Record.Next.Name
	}

	all.Sort()
	unblockReindex(all)
	return all
}

// unblockReindex replaces the advice to wait for the reindex, if the reindex cannot finish.
func unblockReindex(all condition.Set) {
	awaitsReindex := func(c *condition.Condition) bool { return c.Reason == faultkind.AwaitsReindex }

	obstacle := all.First(func(c *condition.Condition) bool {
		return c.Stops() && c.Fix != "" && !awaitsReindex(c) && (c.Next || c.Generation == "")
	})
	if obstacle == nil {
		return
	}

	for i := range all {
		if c := &all[i]; awaitsReindex(c) {
			c.SetFix("the reindex cannot finish by itself\n" + obstacle.FixSteps())
		}
	}
}

// found returns a set of one condition.
func found(kind condition.Kind, effect condition.Effect, generation string, text condition.Text) condition.Set {
	return condition.Set{{Kind: kind, Effect: effect, Generation: generation, Text: text}}
}
