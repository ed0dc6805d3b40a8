package opensearch_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestCheckDecimals_WarnsIfJSONFieldWithDecimalsIsMappedAsInteger(t *testing.T) {
	tier.Set(t, tier.Integration)
	const first, second = `{"price":1,"data":{"kg":1,"sizes":[{"cm":2}],"count":1,"ratio":0.5}}`,
		`{"price":1.5,"data":{"kg":2.5,"sizes":[{"cm":2.5}],"count":2.0,"ratio":1.5}}`
	reports := func(e indexFixture, when string, want ...string) {
		t.Helper()
		found, err := e.CheckTruncatedDecimals(t.Context(), [][]byte{[]byte(first), nil, []byte(second)})
		must(t, err)
		var got []string
		for _, f := range found {
			got = append(got, strings.Split(f.What, `"`)[1])
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}

	e := open(t, "").withTypedColumns(t, "")
	reports(e, "before the first index", "data.kg", "data.sizes.cm")
	if left := e.rawRequest(t, "GET", "ALIAS-*", ""); left != "{}" {
		t.Errorf("got %s, want no temporary index left", left)
	}

	// This is the fix that the finding prints.
	mapped := e.withTypedColumns(t, `{"mappings": {"properties": {"data.kg": {"type": "double"}}}}`)
	reports(mapped, "with a mapping", "data.sizes.cm")
	mapped.createAndServe(t, "1", first, second)
	reports(mapped, "in the live index", "data.sizes.cm")
	mapped.requireCount(t, "ALIAS", `{"range": {"data.kg": {"gt": 2.2}}}`, 1)

	e.createAndServe(t, "2", second)
	reports(e, "after a fraction came first")
}

func TestCutFields_AreRepairedOnlyIfGuessedAndSmall(t *testing.T) {
	tier.Set(t, tier.Stores)
	const first, second = `{"data":{"kg":1,"own":1,"id":9007199254740993}}`, `{"data":{"kg":2.5,"own":2.5,"id":2.5}}`
	e := open(t, "").withTypedColumns(t, `{"mappings": {"properties": {"data.own": {"type": "long"}}}}`)
	e.createAndServe(t, "1", first, second)

	cut, err := e.FindCutFields(t.Context(), "1", []target.Document{{Body: []byte(second)}})
	must(t, err)
	repairable, warnings, err := e.JudgeCutFields(t.Context(), "1", cut)
	if err != nil || !slices.Equal(repairable, []string{"data.kg"}) || len(warnings) != 2 {
		t.Fatalf("got %q, %v and %v, want data.kg, and warnings about the two others", repairable, warnings, err)
	}

	must(t, e.Create(t.Context(), "2", target.Owner{}))
	for range 2 {
		must(t, e.MapAsDouble(t.Context(), "2", repairable))
	}
	e.createAndServe(t, "2", first, second)
	e.requireCount(t, "ALIAS", `{"range": {"data.kg": {"gt": 2}}}`, 1)
}

func TestTrialIndex_OfKilledProcessIsDeleted(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "").withTypedColumns(t, "")
	e.createAndServe(t, "1", `{"data":{"kg":1}}`)
	requireNoTrial := func(when string) {
		t.Helper()
		if left := e.rawRequest(t, "GET", "ALIAS-*trial*", ""); left != "{}" {
			t.Errorf("%s: got %s, want no temporary index left", when, left)
		}
	}

	must(t, e.Create(t.Context(), "1-trial-killed", target.Owner{}))
	_, _, err := e.JudgeCutFields(t.Context(), "1", []string{"data.kg"})
	must(t, err)
	requireNoTrial("after the next trial")

	must(t, e.Create(t.Context(), "1-trial-killed", target.Owner{}))
	e.createAndServe(t, "2")
	must(t, e.Remove(t.Context(), "1"))
	requireNoTrial("after its generation was removed")
}
