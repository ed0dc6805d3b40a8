package opensearch_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func (f indexFixture) changeAliases(t *testing.T, actions string) {
	t.Helper()
	f.rawRequest(t, "POST", "_aliases", `{"actions": [`+actions+`]}`)
}

// requireOutage writes documents, and requires an error that blames none of them.
func (f indexFixture) requireOutage(t *testing.T, want string, docs ...target.Document) error {
	t.Helper()

	rejected, err := f.Write(t.Context(), "1", docs)
	if !errors.As(err, new(target.OutageError)) || len(rejected) > 0 {
		t.Fatalf("got %v and the rejections %v, want an error of the whole index", err, rejected)
	}
	requireContains(t, err, want)
	if strings.Contains(err.Error(), "the document") {
		t.Errorf("got %v, want no document named", err)
	}

	return err
}

func TestWrite_NamesChangedWriteAlias(t *testing.T) {
	tier.Set(t, tier.Integration)
	const own = `"index": "ALIAS-1", "alias": "ALIAS-1-write"`
	const other = `"index": "ALIAS_other", "alias": "ALIAS-1-write"`

	for name, c := range map[string]struct{ actions, want string }{
		"a second index":      {`{"add": {` + other + `}}`, "has no write index"},
		"no write index":      {`{"add": {` + own + `, "is_write_index": false}}`, "has no write index"},
		"another write index": {`{"add": {` + other + `, "is_write_index": true}}`, "has sent documents to the index"},
		"moved": {
			`{"remove": {` + own + `}}, {"add": {` + other + `}}`,
			"has sent documents to the index",
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := open(t, "")
			e.createGeneration(t, "1")
			e.rawRequest(t, "PUT", "ALIAS_other", "")
			e.changeAliases(t, c.actions)

			_ = e.requireOutage(t, c.want, doc("2"), target.Document{ID: "1", Version: 11})
			err := e.requireOutage(t, c.want, doc("later"))
			got := e.rawRequest(t, "POST", "ALIAS_other/_mget", `{"ids": ["later"]}`)
			if !strings.Contains(got, `"found":false`) {
				t.Errorf("got %s, want no further write to the other index", got)
			}

			e.applyFix(t, err)
			rejected, err := e.Write(t.Context(), "1", []target.Document{doc("2")})
			must(t, errors.Join(err, rejected["2"], e.MakeLive(t.Context(), "1", false)))
			e.requireHits(t, "1", "2")
		})
	}
}

func TestDataLossCheck_NoticesRoutingOnWriteAlias(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "")
	e.createGeneration(t, "1")

	e.changeAliases(t, `{"add": {"index": "ALIAS-1", "alias": "ALIAS-1-write", "filter": {"match_none": {}}}}`)
	e.createGeneration(t, "1") // writes ignore a filter
	must(t, e.CheckAndRaiseDataLossCounter(t.Context(), "1", 0, 0))

	e.changeAliases(t, `{"add": {"index": "ALIAS-1", "alias": "ALIAS-1-write", "routing": "a"}}`)
	err := e.CheckAndRaiseDataLossCounter(t.Context(), "1", 0, 0)
	requireContains(t, err, "was given a routing value")
	if !errors.Is(err, target.ErrDataLost) {
		t.Errorf("got %v, want an error that starts a reindex", err)
	}
}

func TestCheckMapping_WarnsOfAliasThatHidesDocuments(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "")
	e.createGeneration(t, "1")
	must(t, e.MakeLive(t.Context(), "1", false))
	requireNoWarning := func(e indexFixture) {
		t.Helper()
		if found, err := e.CheckMapping(t.Context()); err != nil || len(found) > 0 {
			t.Fatalf("got %v and %v, want no warning", found, err)
		}
	}

	for definition, want := range map[string]string{
		`"filter": {"match_none": {}}`: "has a filter",
		`"routing": "a"`:               "has a routing value",
	} {
		e.changeAliases(t, `{"add": {"index": "ALIAS-1", "alias": "ALIAS", `+definition+`}}`)
		found, err := e.CheckMapping(t.Context())
		if err != nil || len(found) != 1 || !strings.Contains(found[0].What, want) {
			t.Fatalf("got %v and %v, want the warning %q", found, err, want)
		}

		e.applyFix(t, errors.New("to fix: "+found[0].Fix))
		requireNoWarning(e)
	}

	intended := e.trial(t, `{"aliases": {"`+e.alias+`_trial": {"filter": {"match_none": {}}, "routing": "a"}}}`)
	intended.createGeneration(t, "1")
	must(t, intended.MakeLive(t.Context(), "1", false))
	requireNoWarning(intended)
}

func TestWrite_BlamesNoDocumentForSettingsOfIndex(t *testing.T) {
	tier.Set(t, tier.Integration)

	for name, c := range map[string]struct{ settings, want string }{
		"a missing default pipeline": {`{"settings": {"default_pipeline": "missing"}}`, "create the ingest pipeline"},
		"a missing final pipeline":   {`{"settings": {"final_pipeline": "missing"}}`, "create the ingest pipeline"},
		"required routing":           {`{"mappings": {"_routing": {"required": true}}}`, "remove _routing"},
	} {
		t.Run(name, func(t *testing.T) {
			e := open(t, c.settings)
			must(t, e.Create(t.Context(), "1", target.Owner{}))
			_ = e.requireOutage(t, c.want, doc("1"), doc("2"))
		})
	}
}
