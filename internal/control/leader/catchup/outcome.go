package catchup

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// conditions returns the store's conditions, as the status has them.
func (cl *call) conditions(known *record.Record) condition.Set {
	return cl.reporter.Describe(cl.name, known, nil).Conditions
}

// failIfStoreNeedsOperator returns an error if the store cannot catch up without an operator.
func (cl *call) failIfStoreNeedsOperator(known *record.Record) error {
	c := cl.conditions(known).First(func(c *condition.Condition) bool {
		switch {
		case c.Kind == condition.Paused, c.Kind == condition.PipelineStopped:
			return true
		case cl.request.OnlyMessages: // no approval holds a message back
			return false
		case c.Kind == condition.HeldDeletes: // the rows may be back, so awaitPass runs a pass first
			return false
		case c.Kind == condition.AliasTaken:
			// A reindex decides about the alias, and a drift check reads the index by its own name.
			return c.Effect == condition.NeedsApproval && known.Next == nil && !cl.request.SkipPass
		default:
			return c.Effect == condition.NeedsApproval
		}
	})
	return cl.needsOperator(known, c)
}

// needsOperator returns the error for a condition that no wait can outlast, or nil if c is nil.
func (cl *call) needsOperator(known *record.Record, c *condition.Condition) error {
	if c == nil {
		return nil
	}

	all := condition.Set{*c}.With(cl.conditions(known)...)
	return cl.newNeedsOperatorError(cl.describeObstacles(known, all))
}

// describeObstacles returns all conditions that hold up a wait in one line, and the first fix.
func (cl *call) describeObstacles(known *record.Record, all condition.Set) (what, fix string) {
	var causes []string
	for i := range all {
		if c := &all[i]; c.Stops() || c.Effect == condition.NeedsApproval {
			causes = append(causes, cl.describe(known, c))
			fix = cmp.Or(fix, c.Fix)
		}
	}
	return strings.Join(causes, "; and "), fix
}

func (cl *call) newNeedsOperatorError(what, fix string) error {
	return api.Refuse(api.Conflict, "store "+cl.name+" cannot catch up automatically: "+what, "", fix)
}

// describe returns a condition in one line. The status shows a pipeline's error beside its stores,
// but a wait has only this line.
func (cl *call) describe(known *record.Record, c *condition.Condition) string {
	if c.Kind == condition.Paused {
		return "the store is paused"
	}

	text := c.Fault().What
	if c.Kind != condition.PipelineStopped && c.Kind != condition.PipelineWaits {
		return text
	}

	if m := cl.stores.PipelineOf(cl.name, known); m != nil {
		if err := m.Status.Snapshot(time.Now()).Err; err != nil {
			text += ": " + kafkasync.Flatten(err).What
		}
	}
	return text
}

// result builds the response of a successful 'store wait'. The response lists what may still be
// stale, such as rejected documents. In strict mode, missing documents, vectors or changes are an
// error instead.
func (cl *call) result() (api.Result, error) {
	result := api.Result{Done: true, Text: "Store " + cl.name + " has applied all changes that were committed before this command."}

	known, err := cl.stores.Record(cl.name)
	gen := known.Live
	if err != nil || gen == nil {
		return result, err
	}

	var fix string
	for _, c := range cl.conditions(&known) {
		if c.Effect == condition.Stale && !c.Next {
			result.Except = append(result.Except, describeStale(&c, gen))
			fix = cmp.Or(fix, c.Fix)
		}
	}

	if n := cl.stores.Live(cl.name).Progress(&known, gen.Name).PendingVectors; n > 0 {
		result.Except = append(result.Except, "the pending vectors of "+human.Pluralize(int(n), "document"))
	}
	if cl.skipped != "" {
		result.Except = append(result.Except, "changes that are left to a later reconciliation pass: "+cl.skipped)
	}

	if cl.request.Strict && len(result.Except) > 0 {
		what := "store " + cl.name + " lacks " + strings.Join(result.Except, "; and ")
		return api.Result{}, api.Refuse(api.Conflict, what, "", cmp.Or(fix, "kafkasync store list"))
	}

	if volatile := volatileReasons(gen); cl.skipped == "" && len(volatile) > 0 {
		result.Except = append(result.Except, "results that change later without a logged write: "+volatile[0])
	}
	result.Except = append(result.Except, cl.upstream.except...)

	for _, except := range result.Except {
		result.Text += "\nNot included: " + except
	}
	return result, nil
}

// describeStale returns what a condition leaves out of a wait's result, in one line.
func describeStale(c *condition.Condition, gen *record.Generation) string {
	if c.Kind != condition.Rejected {
		return "some documents, because " + strings.Join(strings.Fields(c.Fault().What), " ")
	}

	var ids []string
	for _, r := range gen.Rejected[:min(len(gen.Rejected), 10)] {
		ids = append(ids, r.ID)
	}
	return fmt.Sprintf("rejected documents, such as %q", ids)
}

// timeoutError names the step that has not ended, and all that stops the store.
func (cl *call) timeoutError(timeout time.Duration) error {
	if other := cl.upstream.pending; other != nil {
		return other.timeoutError(timeout)
	}

	cl.state.mu.Lock()
	step := cmp.Or(cl.step, cl.state.step)
	cl.state.mu.Unlock()

	known, err := cl.stores.Record(cl.name)
	shown := cl.reporter.Describe(cl.name, &known, err)

	causes, fix := cl.describeObstacles(&known, shown.Conditions)

	what := fmt.Sprintf("after %s, store %s is still waiting for %s", timeout, cl.name, step)
	if causes != "" {
		what += ": " + causes
	}
	if t := cl.stores.Throttle(shown.Pipeline); t != nil {
		what += "; bulk work is throttled, because " + t.Why
	}

	return &api.Refusal{Code: api.TimedOut, Fault: kafkasync.Fault{What: what, Fix: cmp.Or(fix, "kafkasync status")}}
}

// volatileReasons returns why a generation's documents can change without a logged write.
func volatileReasons(gen *record.Generation) []string {
	switch {
	case gen.Trace == nil:
		return nil
	case gen.Passes.Regular == "": // so the pipeline follows whatever cascades there are
		return gen.Trace.VolatileDespiteCascades()
	}
	return gen.Trace.Volatile
}
