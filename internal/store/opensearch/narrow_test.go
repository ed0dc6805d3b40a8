package opensearch_test

import (
	"slices"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// judge writes documents to generation 1, and returns what the store would decide about their
// narrow fields.
func (f indexFixture) judge(t *testing.T, bodies ...string) (repairable []string, warnings int) {
	t.Helper()
	rejected := f.createAndServe(t, "1", bodies...)

	var docs []target.Document
	for i, body := range bodies {
		docs = append(docs, target.Document{ID: strconv.Itoa(i), Body: []byte(body)})
	}

	narrow, err := f.FindNarrowFields(t.Context(), "1", docs, rejected)
	must(t, err)
	repairable, found, err := f.JudgeNarrowFields(t.Context(), "1", narrow)
	must(t, err)
	return repairable, len(found)
}

// widenAndServe serves generation 2, which must accept all documents.
func (f indexFixture) widenAndServe(t *testing.T, fields []string, bodies ...string) {
	t.Helper()
	must(t, f.Create(t.Context(), "2", target.Owner{}))
	for range 2 {
		must(t, f.Widen(t.Context(), "2", fields))
	}

	if rejected := f.createAndServe(t, "2", bodies...); len(rejected) > 0 {
		t.Errorf("got the rejections %v after widening %q, want none", rejected, fields)
	}
}

func TestNarrowFields_HealWithOneReindex(t *testing.T) {
	tier.Set(t, tier.Integration)
	bodies := []string{
		`{"data":{"kg":1,"size":{"cm":1},"due":"2027-01-15","ready":"2027-01-15","made":"2027-01-15"}}`,
		`{"data":{"kg":2.5}}`,
		`{"data":{"due":"3 weeks","ready":"call first"}}`,
	}
	e := open(t, "").withTypedColumns(t, "")

	repairable, warnings := e.judge(t, bodies...)
	if want := []string{"data.due", "data.kg", "data.ready", "data.size.cm"}; !slices.Equal(repairable, want) || warnings > 0 {
		t.Fatalf("got %q and %d warnings, want %q and none", repairable, warnings, want)
	}

	e.widenAndServe(t, repairable, append(bodies, `{"data":{"size":{"cm":2.5}}}`)...)
	e.requireCount(t, "ALIAS", `{"range": {"data.kg": {"gt": 2}}}`, 1)
	e.requireCount(t, "ALIAS", `{"range": {"data.size.cm": {"gt": 2}}}`, 1)
	e.requireCount(t, "ALIAS", `{"match": {"data.due": "weeks"}}`, 1)
	e.requireCount(t, "ALIAS", `{"range": {"data.made": {"gt": "2027-01-15||-1d"}}}`, 1)
}

func TestNarrowFields_KeepTypesThatWideningWouldHarm(t *testing.T) {
	tier.Set(t, tier.Stores)
	e := open(t, "").withTypedColumns(t, `{"mappings": {"properties": {
		"data.own": {"type": "long"}, "data.own_day": {"type": "date"}, "data.parts": {"type": "nested"}}}}`)

	repairable, warnings := e.judge(t,
		`{"day":"2027-01-15","data":{"kg":1,"own":1,"id":9007199254740993,"parts":[{"id":9007199254740993}]}}`,
		`{"data":{"kg":2.5,"own":2.5,"id":2.5}}`,
		`{"day":"0044-03-15 BC"}`, `{"data":{"own_day":"soon"}}`, `{"data":{"kg":"heavy"}}`)
	if warnings != 2 {
		t.Errorf("got %d warnings, want one for the user's integer and one for the large", warnings)
	}

	// The user's mapping of data.own takes precedence.
	if want := []string{"data.kg", "data.own"}; !slices.Equal(repairable, want) {
		t.Errorf("got %q, want %q", repairable, want)
	}
}

func TestNarrowFields_HealAfterMigration(t *testing.T) {
	tier.Set(t, tier.Stores)
	before := open(t, opensearch.InitialIndexSettingsJSON(nil))
	before.createAndServe(t, "1", `{"price":10,"code":12}`)

	bodies := []string{`{"price":9.90}`, `{"code":"AB-12"}`}
	e := before.withTypedColumns(t, opensearch.InitialIndexSettingsJSON(nil))
	repairable, _ := e.judge(t, bodies...)
	if want := []string{"code", "price"}; !slices.Equal(repairable, want) {
		t.Fatalf("got %q, want %q", repairable, want)
	}

	e.widenAndServe(t, repairable, bodies...)
	e.requireCount(t, "ALIAS", `{"range": {"price": {"gt": 9.5}}}`, 1)
}

// Depending on the engine, the first value decides, or the document is rejected.
func TestNarrowFields_HealIfFirstArrayMixesTypes(t *testing.T) {
	tier.Set(t, tier.Stores)
	bodies := []string{`{"data":{"cm":[1,2.5]}}`, `{"data":{"due":["2027-01-15","next week"]}}`}
	e := open(t, "").withTypedColumns(t, "")

	repairable, _ := e.judge(t, bodies...)
	e.widenAndServe(t, repairable, bodies...)
	e.requireCount(t, "ALIAS", `{"range": {"data.cm": {"gt": 2}}}`, 1)
	e.requireCount(t, "ALIAS", `{"match": {"data.due": "week"}}`, 1)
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
	_, _, err := e.JudgeNarrowFields(t.Context(), "1", []string{"data.kg"})
	must(t, err)
	requireNoTrial("after the next trial")

	must(t, e.Create(t.Context(), "1-trial-killed", target.Owner{}))
	e.createAndServe(t, "2")
	must(t, e.Remove(t.Context(), "1"))
	requireNoTrial("after its generation was removed")
}

func TestInitialSettings_MapIntegersThatDocumentsHoldAsStrings(t *testing.T) {
	tier.Set(t, tier.Stores)
	e := open(t, opensearch.InitialIndexSettingsJSON([]string{"id"}))
	e.createAndServe(t, "1", `{"id":"9"}`, `{"id":"10"}`)
	e.requireCount(t, "ALIAS", `{"range": {"id": {"gt": 9}}}`, 1)
}
