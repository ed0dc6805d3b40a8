package record_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// reachableRecords returns a record for each combination of flags that a live generation can have.
func reachableRecords() (all []*record.Record) {
	flags := []func(*record.Record){
		func(r *record.Record) { r.Next = &record.Generation{} },
		func(r *record.Record) { r.Live.OrderRebuild() },
		func(r *record.Record) { r.Live.Outdated = "lost" },
		func(r *record.Record) { r.Live.Resending = true },
		func(r *record.Record) { r.Live.Resending, r.Live.Stage = true, record.Backfilling },
		func(r *record.Record) {
			r.Live.Resending, r.Live.Resuming, r.Live.Stage = true, true, record.Created
		},
		func(r *record.Record) { r.Live.Passes.Repair, r.Live.Passes.Requested = true, &record.Request{} },
		func(r *record.Record) { r.Live.Passes.Requested = &record.Request{} },
		func(r *record.Record) { r.Live.Passes.Regular = "now()" },
		func(r *record.Record) { r.Live.MoreRejected = true },
		func(r *record.Record) { r.Live.Sweep = 1 },
	}

	for set := range 1 << len(flags) {
		gen := &record.Generation{Stage: record.Sent, Trace: &source.Trace{}, Followed: "none"}
		r := &record.Record{Live: gen}
		for i, flag := range flags {
			if set&(1<<i) != 0 {
				flag(r)
			}
		}
		all = append(all, r)
	}
	return all
}

// Each question is answered from the phase, and from the flags that it stands for.
func TestPhase_AgreesWithFlags(t *testing.T) {
	for _, r := range reachableRecords() {
		gen := r.Live
		passes := &r.Live.Passes
		phase := r.Live.Phase()
		repairs := passes.Repair || gen.Resending && !gen.Resuming
		explained := r.Next != nil || gen.HasLostData() || gen.Resending || gen.MoreRejected ||
			passes.Regular != "" || passes.Requested != nil

		for question, answers := range map[string][2]bool{
			"may 'store wait' return": {
				phase == record.Following,
				gen.Stage == record.Sent && !gen.HasLostData() && !gen.Resending && !passes.Repair,
			},
			"may a pass run":        {phase.AllowsPasses(), !gen.HasLostData() && !gen.Resending},
			"is a difference drift": {r.IsSettled(), !explained},
			"is the store idle": {
				(&record.Answer{Record: *r}).IsStoreIdle(),
				!explained && gen.Sweep == gen.Swept && gen.Outdated == "",
			},
			"may a shutdown drain it": {phase != record.Resuming && phase != record.Recovering, !gen.Resending},
			"is it shown as starting": {phase == record.Resuming, !repairs && gen.Resuming},
			// No pass repairs a generation that has lost data.
			"is it shown as repairing": {
				phase == record.Recovering || phase == record.Repairing,
				repairs && phase != record.Lost,
			},
		} {
			if answers[0] != answers[1] {
				t.Fatalf("%s: got %t, want %t, for %+v", question, answers[0], answers[1], gen)
			}
		}
	}
}

func TestPhase_IsFollowingIfResendBeganAsGenerationWentLive(t *testing.T) {
	r := &record.Record{Next: &record.Generation{Name: "1", Stage: record.Backfilling}}
	r.ApplyStoreEvent(&record.Event{Generation: "1", Live: true}, noon)
	if r.Live.Phase() != record.Following {
		t.Errorf("got %+v, want a generation that 'store wait' accepts", r.Live)
	}
}

func TestPolicy_FollowsFromReasonForPass(t *testing.T) {
	drifted := record.Drift{Repaired: noon.Add(-time.Minute)}
	regular := record.Passes{Regular: "now()"}

	for name, c := range map[string]struct {
		kind  record.PassKind
		why   string
		gen   record.Generation
		hurry int
		want  record.Policy
	}{
		"background": {want: record.Policy{Pace: record.PaceBackground, Routine: true, AwaitsReplica: true}},
		"after drift": {
			gen:  record.Generation{Drift: drifted},
			want: record.Policy{Pace: record.PaceStore, Routine: true, AwaitsReplica: true},
		},
		"awaited": {hurry: 1, want: record.Policy{Pace: record.PaceWait, Routine: true}},
		"before regular ones": {
			gen:  record.Generation{Passes: regular},
			want: record.Policy{Pace: record.PaceStore, Routine: true},
		},
		"regular": {
			why:  "now()",
			gen:  record.Generation{Passes: regular},
			want: record.Policy{Pace: record.PaceStore},
		},
		"requested": {
			why:  "DDL",
			gen:  record.Generation{Passes: regular},
			want: record.Policy{Pace: record.PaceStore, AwaitsWrites: true},
		},
		"between tenants' regular ones": {
			gen: record.Generation{Passes: record.Passes{
				Regular:     "a cascade",
				RegularOnly: []string{"a"},
			}},
			want: record.Policy{Pace: record.PaceBackground, Routine: true, AwaitsReplica: true},
		},
		"rejected documents": {
			kind: record.PassForRejections,
			want: record.Policy{Pace: record.PaceRepair, AwaitsWrites: true},
		},
		"an awaited repair": {
			kind: record.PassForLostMessages, gen: record.Generation{Passes: record.Passes{Repair: true}}, hurry: 1,
			want: record.Policy{Pace: record.PaceRepair, AwaitsWrites: true},
		},
	} {
		pass := &record.Pass{ID: 1, Request: record.Request{Kind: c.kind, Why: c.why}}
		answer := record.Answer{Now: noon, Requests: record.LeaderRequests{{Kind: record.ToHurry, ID: int64(c.hurry)}}}
		if got := answer.PolicyOf(&c.gen, pass); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestHolds_AreListedInOrderOfApproval(t *testing.T) {
	live, next := &record.Generation{Name: "1"}, &record.Generation{Name: "2"}
	inPlace := &record.Generation{Name: "2", Definition: record.Definition{InPlace: true}}
	resending := &record.Generation{Name: "1", Resending: true, Stage: record.Backfilling}
	deleting := &record.Generation{
		Name:   "1",
		Passes: record.Passes{Last: &record.Pass{PassProgress: record.PassProgress{Held: 1}}},
	}
	asking := func(kind condition.Kind) condition.Set {
		return condition.Set{{Kind: kind, Effect: condition.NeedsApproval}}
	}
	alias := record.Report{
		Conditions:  condition.Set{{Kind: condition.FurtherAliasTaken, Effect: condition.Warns}},
		Generations: map[string]record.Progress{"1": {Alias: &record.AliasConflict{Effect: "takes it"}}},
	}
	one := func(kind record.HoldKind, subject string) []record.Hold {
		return []record.Hold{{Kind: kind, Subject: subject}}
	}
	switchTo := one(record.HoldSwitch, "2")

	for i, c := range []struct {
		live, next *record.Generation
		report     record.Report
		blocked    bool
		want       []record.Hold
	}{
		{live: live},
		{next: inPlace},
		{next: inPlace, blocked: true, want: one(record.HoldSweep, "2")},
		{
			next:   next,
			report: record.Report{Conditions: asking(condition.ForeignTarget)},
			want:   slices.Concat(one(record.HoldOwner, "2"), switchTo),
		},
		{
			live:   live,
			report: record.Report{Conditions: asking(condition.HeldQuery), Definition: record.Definition{Hash: "h"}},
			want:   one(record.HoldQuery, "h"),
		},
		{live: deleting, next: next, want: slices.Concat(one(record.HoldDeletes, "1"), switchTo)},
		{live: deleting, next: next, blocked: true, want: switchTo},
		{live: resending, want: one(record.HoldResend, "1")},
		{live: resending, next: next, want: switchTo},
		{live: resending, next: next, blocked: true, want: slices.Concat(one(record.HoldResend, "1"), switchTo)},
		{live: live, report: alias, want: one(record.HoldAlias, "takes it")},
		{live: live, next: next, report: alias, want: switchTo},
	} {
		found := c.report.Conditions
		if c.blocked {
			found = append(found, condition.Condition{Kind: condition.HeldSweep, Effect: condition.NeedsApproval})
		}
		if c.live == deleting {
			found = append(found, condition.Condition{Kind: condition.HeldDeletes, Effect: condition.NeedsApproval})
		}

		got := (&record.Record{Live: c.live, Next: c.next}).Holds(found, record.Reports{c.report})
		if !slices.Equal(got, c.want) {
			t.Errorf("case %d: got %v, want %v", i, got, c.want)
		}
	}
}

func TestDeleteGuard_ExemptsSmallStoresExceptInReindex(t *testing.T) {
	for kind, small := range map[record.HoldKind]bool{
		record.HoldDeletes: false, record.HoldResend: false,
		record.HoldQuery: true, record.HoldSweep: true, record.HoldSwitch: true,
	} {
		got := fmt.Sprint(kind.Withholds(100, 50), kind.Withholds(100, 49), kind.Withholds(99, 0))
		if want := fmt.Sprint(false, true, small); got != want {
			t.Errorf("%s: got %s, want %s", kind, got, want)
		}
	}
}
