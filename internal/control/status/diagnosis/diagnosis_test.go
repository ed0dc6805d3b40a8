package diagnosis

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

const rowData = "ann@example"

// reindexing returns the facts of a healthy store with one process and two generations.
func reindexing() *Facts {
	generation := func(name string) *record.Generation {
		return &record.Generation{
			Name: name, Followed: "p1", Definition: record.Definition{Pipeline: "shop", Table: "public.t"},
		}
	}

	return &Facts{
		Store: &api.Store{
			Name:              "s",
			Generation:        "live",
			StaleBoundSeconds: api.UsualStaleBoundSeconds,
			Updates:           record.UpdatesContinue,
			Reconciliation:    &api.Reconciliation{},
		},
		Record:       &record.Record{Live: generation("live"), Next: generation("next")},
		Reports:      record.Reports{{Process: "1"}},
		Uncaptured:   map[string]map[string]error{},
		HeardFromAll: true,
		InConfig:     true,
		Now:          time.Now(),
	}
}

// cause brings a condition about. It may ignore gen, if only one generation can have its kind.
type cause func(f *Facts, gen *record.Generation)

// causes has each kind that the leader finds, and a reported kind for each effect.
func causes() map[condition.Kind]cause {
	all := map[condition.Kind]cause{
		condition.Paused:    func(f *Facts, _ *record.Generation) { f.Record.Paused = f.Now },
		condition.NoProcess: func(f *Facts, _ *record.Generation) { f.Reports = nil },
		condition.PipelineWaits: func(f *Facts, _ *record.Generation) {
			f.Pipeline = &api.Pipeline{State: "waiting"}
		},
		condition.PipelineStopped: func(f *Facts, _ *record.Generation) {
			f.Pipeline = &api.Pipeline{State: "stopped"}
		},
		condition.Removed: func(f *Facts, _ *record.Generation) {
			f.Reports = nil
			f.InConfig = false
		},
		condition.InvalidConfig: func(f *Facts, _ *record.Generation) {
			f.Reports = nil
			f.InvalidConfig = true
		},
		condition.ConfigsDiffer: func(f *Facts, _ *record.Generation) {
			f.Reports = append(f.Reports, record.Report{
				Definition: record.Definition{Hash: "other"},
			})
		},
		condition.Untracked: func(f *Facts, _ *record.Generation) {
			f.Record.Live.Followed = ""
			f.Reports = append(f.Reports, record.Report{Definition: record.Definition{Hash: "1"}})
		},
		condition.MissedDeletes: func(f *Facts, _ *record.Generation) {
			f.Record.Next.Definition.Queue = true
			f.Repairs = []api.Repair{{Pipeline: "shop", Table: "public.t"}}
		},
		condition.Moved: func(f *Facts, _ *record.Generation) { f.Record.Next.Definition.Place = "index other" },
	}

	maps.Copy(all, causesInGenerations())
	maps.Copy(all, measuredCauses())
	return all
}

func causesInGenerations() map[condition.Kind]cause {
	reported := func(kind condition.Kind, effect condition.Effect) cause {
		return func(f *Facts, gen *record.Generation) {
			c := condition.Condition{
				Kind:       kind,
				Effect:     effect,
				Generation: gen.Name,
				Text:       condition.Text{What: string(kind), Fix: "act"},
			}
			f.Reports = append(f.Reports, record.Report{Conditions: condition.Set{c}})
		}
	}

	return map[condition.Kind]cause{
		condition.Fails:        reported(condition.Fails, condition.Blocks),
		condition.HeldSwitch:   reported(condition.HeldSwitch, condition.NeedsApproval),
		condition.Mismatch:     reported(condition.Mismatch, condition.Stale),
		condition.ReplicaFails: reported(condition.ReplicaFails, condition.Warns),

		condition.HeldSweep: func(f *Facts, gen *record.Generation) {
			f.Own = condition.Of(gen.Name, record.NewDeleteGuardError(condition.HeldSweep, condition.LossOf(10, 1), "the table has shrunk"))
		},
		condition.DataLost: func(_ *Facts, gen *record.Generation) { gen.Outdated = "the index was deleted" },
		condition.Rejected: func(_ *Facts, gen *record.Generation) {
			gen.Rejected = []record.Rejection{{ID: rowData, Why: rowData}}
		},
		condition.FailingTenants: func(_ *Facts, gen *record.Generation) {
			var e record.TenantEvent
			e.AddFailure("t1", errors.New(rowData))
			gen.Tenants.Failing = []string{"t1"}
			gen.Tenants.Faults = e.Faults
		},
		condition.UncapturedTenants: func(f *Facts, gen *record.Generation) {
			f.Uncaptured[gen.Name] = map[string]error{"t2": errors.New(rowData)}
		},
	}
}

func measuredCauses() map[condition.Kind]cause {
	examples := []string{rowData}

	return map[condition.Kind]cause{
		condition.Lag:         func(f *Facts, _ *record.Generation) { f.Store.StaleSeconds = 100 },
		condition.HeldDeletes: func(f *Facts, _ *record.Generation) { f.Store.Reconciliation.HeldDeletes = 600 },
		condition.Unstable:    func(f *Facts, _ *record.Generation) { f.Store.Reconciliation.Unstable = 600 },
		condition.Damage: func(f *Facts, _ *record.Generation) {
			f.Store.Damage = &api.Damage{Examples: examples}
		},
		condition.Drift: func(f *Facts, _ *record.Generation) {
			f.Store.Drift = &api.Drift{Recent: true, Examples: examples}
		},
		condition.Throttled: func(f *Facts, _ *record.Generation) {
			f.Store.Throttle = new(api.ThrottleAfterError("the throttle query fails", errors.New(rowData)))
		},
		condition.Differs: func(f *Facts, _ *record.Generation) {
			f.Store.Verification = &record.Verification{
				Counts: record.Counts{Missing: 2, Examples: []string{rowData, "7"}},
			}
		},
	}
}

// excludeEachOther reports whether no store can have both kinds.
func excludeEachOther(a, b condition.Kind) bool {
	both := func(first, second []condition.Kind) bool {
		return slices.Contains(first, a) && slices.Contains(second, b) ||
			slices.Contains(first, b) && slices.Contains(second, a)
	}

	absent := []condition.Kind{condition.NoProcess, condition.Removed, condition.InvalidConfig}
	pipeline := []condition.Kind{condition.PipelineWaits, condition.PipelineStopped}
	ofProcess := []condition.Kind{
		condition.Fails, condition.HeldSwitch, condition.Mismatch, condition.ReplicaFails,
		condition.ConfigsDiffer, condition.Untracked,
	}

	return both(absent, absent) || both(absent, ofProcess) || both(pipeline, pipeline) ||
		both([]condition.Kind{condition.Removed}, []condition.Kind{condition.Paused}) // nothing would resume it
}

func TestConditions_HealthyStoreHasAnEmptySet(t *testing.T) {
	if got := Conditions(reindexing()); got == nil || len(got) > 0 {
		t.Errorf("got %#v, want an empty set, which JSON shows as []", got)
	}
}

func TestConditions_NoKindHidesAnother(t *testing.T) {
	for a, first := range causes() {
		for b, second := range causes() {
			if a == b || excludeEachOther(a, b) {
				continue
			}

			for _, on := range [][2]string{{"live", "live"}, {"live", "next"}, {"next", "next"}} {
				f := reindexing()
				first(f, f.Record.Generation(on[0]))
				second(f, f.Record.Generation(on[1]))

				if got := Conditions(f); got.OfKind(a) == nil || got.OfKind(b) == nil {
					t.Errorf("got %+v, want %s and %s, on %s", got, a, b, on)
				}
			}
		}
	}
}

func TestConditions_KeepRowDataApart(t *testing.T) {
	for kind, cause := range causes() {
		f := reindexing()
		cause(f, f.Record.Live)

		got := new(Conditions(f).OfKind(kind).WithoutRowData()).Fault()
		if got.What == "" || strings.Contains(got.Error(), rowData) {
			t.Errorf("%s: got %q, want a text without row data", kind, got)
		}
	}
}

func TestConditions_PutLiveGenerationFirst(t *testing.T) {
	f := reindexing()
	causes()[condition.HeldSwitch](f, f.Record.Next)
	causes()[condition.Rejected](f, f.Record.Next)
	causes()[condition.Rejected](f, f.Record.Live)

	got := Conditions(f)
	if len(got) != 3 || got[0].Next || got[0].Kind != condition.Rejected || !got[1].Next || !got[2].Next {
		t.Errorf("got %+v, want the live generation's rejections, and then both conditions of the next", got)
	}
}

func TestConditions_DoNotAdviseWaitingForReindexThatIsHeld(t *testing.T) {
	f := reindexing()
	causes()[condition.DataLost](f, f.Record.Live)
	if got := Conditions(f)[0].Fix; got != record.FixReindexing {
		t.Errorf("got the fix %q, want %q", got, record.FixReindexing)
	}

	causes()[condition.HeldSweep](f, f.Record.Next)
	got := Conditions(f)[0]
	if got.Kind != condition.DataLost || !strings.Contains(got.Fix, "kafkasync deletes") {
		t.Errorf("got %+v, want the loss, with the command that ends the reindex", got)
	}
}
