package diagnosis

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// reported returns the conditions of the leader's work, and of all processes.
func reported(f *Facts) (all condition.Set) {
	for _, c := range f.Own {
		all = all.With(f.accept(c, &record.Report{})...)
	}

	stops := func(r record.Report) bool { return r.Conditions.Stopper() != nil }
	allStop := !slices.ContainsFunc(f.Reports, func(r record.Report) bool { return !stops(r) })

	for i := range f.Reports {
		r := &f.Reports[i]

		for _, c := range r.Conditions {
			if c.Stops() && r.Reach.Stalled && !allStop {
				c.Operation = human.Join(": ", "in process "+r.Process, c.Operation)
			}
			all = all.With(f.accept(c, r)...)
		}
	}
	return all
}

// accept brings a reported condition up to date with what its reporter has not seen yet.
func (f *Facts) accept(c condition.Condition, reporter *record.Report) condition.Set {
	if slices.Contains(f.Record.Retired, c.Generation) {
		return nil
	}

	// The condition stays, because the approved action can still fail.
	approved := f.Record.HasApproved(&c, reporter) || c.Kind == condition.ForeignTarget && (f.MayOverwrite || f.Record.Next == nil)
	if approved && c.Effect == condition.NeedsApproval {
		c.Effect = condition.Blocks
	}

	if f.Embedded && c.Reason == faultkind.KafkaUnreachable {
		c.SetFix("check the node's log for errors of the embedded broker; if the problem persists, restart the node")
	}
	return condition.Set{c}
}

// absentProcesses says why no process reports. A new leader does not know that yet.
func absentProcesses(f *Facts) condition.Set {
	const absent = "no process is running the store"

	switch {
	case len(f.Reports) > 0:
		return nil
	case f.InvalidConfig:
		return found(condition.InvalidConfig, condition.Blocks, "", condition.Text{
			What: "the stores section of the config file has an error",
		}.WithFix(step.Command("kafkasync check # shows the error")))
	case !f.HeardFromAll:
		return nil
	case !f.InConfig:
		return found(condition.Removed, condition.Blocks, "", condition.Text{
			What: "the store is no longer in the config file, so its documents are not updated",
		}.WithFix("add the store to the config file again; or, if the store is no longer needed: "+step.Command("kafkasync store drop "+f.Store.Name)))
	}

	fix := "run 'kafkasync stores'; if that process is already running, check its log"
	if f.Embedded {
		fix = "check the node's log for the errors of its store process"
	}
	return found(condition.NoProcess, condition.Blocks, "", condition.Text{What: absent, Fix: fix})
}

// paused omits the pause of a removed store, which nothing would resume.
func paused(f *Facts) condition.Set {
	if !f.Record.IsPaused() || absentProcesses(f).OfKind(condition.Removed) != nil {
		return nil
	}

	return found(condition.Paused, condition.Blocks, "", condition.Text{
		What: "an operator paused the store at " + f.Record.Paused.Format(time.DateTime+" MST"),
		Risk: f.PauseRisk,
	}.WithFix(step.Command(api.ResumeStoreCommand(f.Store.Name))))
}

func differentConfigs(f *Facts) condition.Set {
	if !f.Reports.DefinitionsDiffer() {
		return nil
	}

	return found(condition.ConfigsDiffer, condition.Warns, "", condition.Text{
		What: "the store processes run with different config files; a changed query takes effect only after every process has loaded it",
		Fix:  "send SIGHUP to every 'kafkasync stores' process that still uses the old config file",
	})
}
