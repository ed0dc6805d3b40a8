package dependency_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/source"
)

func TestHandleDDL_StartsPassForMissedCascadeThatMatters(t *testing.T) {
	for ignores, want := range map[bool][]string{
		false: {variants + " may have been changed by a cascade that was not followed @x"},
		true:  nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTrackerFixture(t)
			for i := range r.generations[0].Trace.Tables {
				r.generations[0].Trace.Tables[i].IgnoresCascades = ignores
			}
			r.start()

			r.HandleDDL([]source.Alteration{{Table: variants, Cascaded: true, Commit: source.Commit{Pos: "x"}}})
			_, err := r.HandleMissedChanges(t.Context(), nil,
				[]source.Gap{{Table: variants, Kind: source.GapCascade}})
			if err != nil {
				t.Fatal(err)
			}
			r.advance(time.Minute)

			r.wantList("passes", &r.passes, want...)
		})
	}
}

func TestHandleDDL_TellsClearedPartitionsFromOtherDDL(t *testing.T) {
	for withOtherDDL, want := range map[bool]string{false: "has lost the rows of a partition", true: "was altered or replaced"} {
		synctest.Test(t, func(t *testing.T) {
			r := newTrackerFixture(t)
			r.start()

			ddl := source.Alteration{Table: variants, ClearedPartitions: true, Commit: source.Commit{Pos: "x"}}
			ddl.Merge(&source.Alteration{ClearedPartitions: !withOtherDDL})
			r.HandleDDL([]source.Alteration{ddl})
			r.advance(time.Minute)

			r.wantList("passes", &r.passes, variants+" "+want+" @x")
		})
	}
}

func TestWhyResultMayChangeUnnoticed_NeedsBothProcessesToFollowCascades(t *testing.T) {
	for _, c := range []struct {
		volatile, ofStore []string
		pipelineFollows   bool
		want              string
	}{
		{[]string{"a cascade"}, []string{"a cascade"}, true, ""},
		{[]string{"a cascade"}, []string{"a cascade"}, false, "a cascade"},
		{[]string{"a cascade"}, nil, true, "a cascade"},
		{[]string{"a cascade", "now()"}, []string{"a cascade"}, true, "now()"},
	} {
		trace := &source.Trace{Volatile: c.volatile, Tables: []source.Dependency{{Cascades: c.ofStore}}}

		got := dependency.WhyResultMayChangeUnnoticed(trace, []dependency.Table{{CascadesFollowed: c.pipelineFollows}})
		if got != c.want {
			t.Errorf("%+v: got %q, want %q", c, got, c.want)
		}
	}
}
