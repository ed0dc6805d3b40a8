package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// measured returns the conditions that follow from the measurements in a store's status. others are
// the store's other conditions.
func measured(s *api.Store, others condition.Set, now time.Time) condition.Set {
	all := slices.Concat(damage(s), heldDeletes(s), differs(s), throttled(s, now), unstable(s), drift(s))

	// An error that keeps changes from the live documents explains their age.
	if others.Stopper() != nil && !s.Updates.Continue() {
		return all
	}
	return append(lag(s, slices.Concat(others, all)), all...)
}

func damage(s *api.Store) condition.Set {
	d := s.Damage
	if d == nil {
		return nil
	}

	const findCause = "find out which program deletes the documents"
	effect := condition.Warns
	text := DamageText()
	text.Detail = fmt.Sprintf("a spot check missed %d of %d sampled documents", d.Missing, d.Sampled)
	text.RowData = "ids: " + strings.Join(d.Examples, ", ")

	switch d.State {
	case api.DamageRepairing:
		text.Risk += " until the running pass has restored them"
		text.SetFix(findCause + "\nto speed up the repair, and wait for it: " + step.Command(StrictWait(s)))
	case api.DamageWaiting:
		text.Risk += "; documents have gone missing repeatedly, so the next repair starts at " + d.RepairAt.UTC().Format("15:04:05 MST")
		text.SetFix(findCause + "\nto repair now: " + step.Command(StrictWait(s)))
	case api.DamageUnrepairable:
		effect = condition.Stale
		text.Detail += "; the target accepts them, but does not keep them"
		text.Risk += ", and no repair can restore them"
		text.SetFix("check whether an ingest pipeline or a trigger drops the documents; if that is intended, exclude them in the store's query\n" +
			"otherwise correct the target, and then: " + step.Command("kafkasync store verify "+s.Name+" --repair"))
	}

	return found(condition.Damage, effect, s.Generation, text)
}

// DamageText returns what is true of any damage.
func DamageText() condition.Text {
	return condition.Text{
		What: "it is damaged: documents are missing from its target",
		Risk: "applications do not find the missing documents",
	}
}

// StrictWait returns the command that runs a store's postponed work at full speed.
func StrictWait(s *api.Store) string { return "kafkasync store wait " + s.Name + " --strict" }

func heldDeletes(s *api.Store) condition.Set {
	if s.Reconciliation == nil || s.Reconciliation.HeldDeletes == 0 {
		return nil
	}

	count := human.Pluralize(int(s.Reconciliation.HeldDeletes), "document")
	if s.Documents < 0 { // the target cannot be read back, and messages may have deleted some already
		count = "up to " + count
	}

	cause := "the query no longer returns " + count
	if s.MoreRejected {
		cause = "the store rejects, or the query no longer returns, " + count
	}
	loss := condition.Loss{Deletes: s.Reconciliation.HeldDeletes, Of: s.Documents}
	held := condition.Of(s.Generation, record.NewDeleteGuardError(condition.HeldDeletes, loss, cause, s.Reconciliation.HeldTenants...))
	if change := s.Reconciliation.HeldAfter; change != "" {
		held[0].Detail = "the pass that found this ran because " + change
	}
	return held
}

func differs(s *api.Store) condition.Set {
	if !s.HasUnrepairedDocuments() {
		return nil
	}

	v := s.Verification.Outstanding()
	text := condition.Text{
		What:    "it differs from its query",
		Detail:  v.Summary(),
		RowData: "examples: " + human.ListUpTo(v.Examples, len(v.Examples)),
	}.WithFix(step.Command(api.ManageStore{Store: s.Name, Do: "verify", Repair: true}.CommandLine()))
	if record.HoldSweep.Withholds(v.Checked+v.Extra, v.Checked) {
		text.SetFix("check whether the store's table was emptied by mistake\nonly if the rows were deleted on purpose: " + text.FixSteps())
	}
	if s.Verification.IsRunning() && s.Verification.Repair {
		text.SetFix("wait: the repair is running")
	}

	return found(condition.Differs, condition.Warns, s.Generation, text)
}

// ThrottleEffect says what a throttle holds up.
const ThrottleEffect = "reindexes, large lookups and passes wait, and so do changes to reconciled tables"

// throttled reports a throttle that has lasted long enough to leave documents stale.
func throttled(s *api.Store, now time.Time) condition.Set {
	if s.Throttle == nil || now.Sub(s.Throttle.Since).Seconds() < api.UsualStaleBoundSeconds {
		return nil
	}

	text := condition.Text{
		What:    "it is throttled",
		Risk:    ThrottleEffect,
		Fix:     "remove the cause, and the work continues by itself; or change the pipeline's throttle setting, and restart the nodes",
		Detail:  s.Throttle.Reason(),
		RowData: s.Throttle.RowData,
	}

	return found(condition.Throttled, condition.Warns, "", text)
}

// unstable reports documents that differ on every load, as when the query uses now(). A busy row
// differs too, so small counts are ignored.
func unstable(s *api.Store) condition.Set {
	r := s.Reconciliation
	if r == nil || r.Unstable == 0 || r.Unstable < 100 && 10*r.Unstable < r.Checked {
		return nil
	}

	field := cmp.Or(r.UnstableField, "(unknown)")
	documents := human.Pluralize(int(r.Unstable), "document")
	return found(condition.Unstable, condition.Warns, s.Generation, condition.Text{
		What: "the field " + field + " has a different value each time the query runs, in " + documents,
		Risk: "reconciliation cannot tell when these documents have really changed, so it updates them only once an hour",
		Fix:  "add an ORDER BY to the field's aggregate; or remove the current time and random values from the field",
	})
}

func drift(s *api.Store) condition.Set {
	d := s.Drift
	if d == nil || !d.Recent {
		return nil
	}

	text := condition.Text{
		What:    "it has drifted: background passes found " + human.Pluralize(int(d.Documents), "stale document") + " that no change explains",
		Detail:  "last found " + human.Seconds(d.AgeSeconds) + " ago",
		RowData: "ids: " + strings.Join(d.Examples, ", "),
		Risk: "the documents were repaired, but others can be stale until the next pass; " +
			"passes run more often until the store has been clean for an hour",
		Fix: "check whether another program writes to the target, or an aggregate in the query lacks an ORDER BY; " +
			"otherwise kafkasync has missed a change: please report the query as a bug",
	}
	if len(d.Fields) > 0 {
		text.RowData += "; fields: " + strings.Join(d.Fields, ", ") // the keys of a document can be data
	}
	if d.Unrepaired > 0 {
		text.Risk = human.Pluralize(int(d.Unrepaired), "document") + " still differed after the repair"
		text.Fix = "check whether another program or an ingest pipeline changes or drops these documents"
	}

	return found(condition.Drift, condition.Warns, s.Generation, text)
}
