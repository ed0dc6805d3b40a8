package opensearch_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

var columns = []source.ResultColumn{
	{Name: "price", Type: source.TypeDecimal},
	{Name: "weight", Type: source.TypeFloat},
	{Name: "code", Type: source.TypeText},
	{Name: "day", Type: source.TypeDate},
	{Name: "data"},
}

// withTypedColumns returns the same alias, for a store whose query has typed columns.
func (f indexFixture) withTypedColumns(t *testing.T, settings string) indexFixture {
	t.Helper()
	describe := func(context.Context) ([]source.ResultColumn, error) { return columns, nil }
	f.Index = newIndex(t, opensearch.Config{URL: f.url, Index: f.alias, Columns: describe}, settings)
	return f
}

// createAndServe creates and serves a generation, and returns the rejected documents. The documents
// are numbered from 0.
func (f indexFixture) createAndServe(t *testing.T, generation string, bodies ...string) map[string]error {
	t.Helper()
	must(t, f.Create(t.Context(), generation, target.Owner{}))
	var docs []target.Document
	for i, body := range bodies {
		docs = append(docs, target.Document{ID: strconv.Itoa(i), Version: 2, Body: []byte(body)})
	}

	rejected, err := f.Write(t.Context(), generation, docs)
	must(t, errors.Join(err, f.MakeLive(t.Context(), generation, false)))
	return rejected
}

func (f indexFixture) requireCount(t *testing.T, name, query string, want int) {
	t.Helper()
	got := f.rawRequest(t, "POST", name+"/_count", `{"query": `+query+`}`)
	if !strings.HasPrefix(got, fmt.Sprintf(`{"count":%d,`, want)) {
		t.Errorf("%s in %s: got %s, want %d", query, name, got, want)
	}
}

const (
	misleading = `{"price":10,"weight":1,"code":"2024-01-15"}`
	ordinary   = `{"price":9.90,"weight":16777217.5,"code":"AB-12","day":"2026-11-21"}`
)

func TestMapping_UsesColumnTypeNotFirstValue(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, settings := range []string{"", opensearch.InitialIndexSettingsJSON(nil)} {
		e := open(t, "").withTypedColumns(t, settings)
		rejected := e.createAndServe(t, "1", `{"day":"0044-03-15 BC"}`, misleading, ordinary)
		if len(rejected) != 1 || rejected["0"] == nil {
			t.Errorf("got the rejections %v, want only the date that the engine cannot hold", rejected)
		}

		e.requireCount(t, "ALIAS", `{"range": {"price": {"gte": 9.5, "lte": 9.99}}}`, 1)
		e.requireCount(t, "ALIAS", `{"range": {"weight": {"gt": 16777217.4, "lt": 16777217.6}}}`, 1)
		e.requireCount(t, "ALIAS", `{"terms": {"code.keyword": ["2024-01-15", "AB-12"]}}`, 2)
		if settings == "" && e.Settings() != "{}" {
			t.Errorf("got %s for the hash of the definition, want {} as in earlier releases", e.Settings())
		}
	}
}

func TestMapping_UserMappingOverridesDerivedMapping(t *testing.T) {
	tier.Set(t, tier.Integration)
	const (
		property = `{"mappings": {"properties": {"price": {"type": "float"}}}}`
		dynamic  = `{"mappings": {"dynamic_templates": [{"numbers": {"match_mapping_type": "long", "mapping": {"type": "float"}}}]}}`
	)

	for _, c := range []struct{ settings, template, want string }{
		{property, "", "float"},
		{dynamic, "", "float"},
		{"", property, "float"},
		{"", dynamic, "float"},
		{`{"mappings": {"dynamic": false}}`, "", ""},
	} {
		e := open(t, "").withTypedColumns(t, c.settings)
		if c.template != "" {
			e.rawRequest(t, "PUT", "_index_template/ALIAS",
				`{"index_patterns": ["ALIAS-*"], "template": `+c.template+`}`)
		}

		e.createAndServe(t, "1", misleading)
		mapping := e.rawRequest(t, "GET", "ALIAS/_mapping/field/price", "")
		got := regexp.MustCompile(`"type":"(\w+)"|$`).FindStringSubmatch(mapping)[1]
		if got != c.want {
			t.Errorf("settings %s, template %s: got the type %q, want %q", c.settings, c.template, got, c.want)
		}
	}
}

func TestCheckMapping_WarnsOnlyOfTypesThatNoReindexRepairs(t *testing.T) {
	tier.Set(t, tier.Integration)
	warnings := func(e indexFixture) (all []string) {
		found, err := e.CheckMapping(t.Context())
		must(t, err)
		for _, f := range found {
			all = append(all, strings.Split(f.What, `"`)[1]+": "+f.Fix[:9])
		}
		return all
	}

	earlier := open(t, "")
	earlier.createAndServe(t, "1", misleading)
	e := earlier.withTypedColumns(t, "")
	if got := warnings(e); got != nil {
		t.Errorf("got %q for guessed types, want no warning", got)
	}

	e = e.withTypedColumns(t, `{"mappings": {"properties": {"price": {"type": "long"}, "code": {"type": "date"}}}}`)
	e.createAndServe(t, "3", misleading)
	if got := warnings(e); !slices.Equal(got, []string{"price: map the f"}) {
		t.Errorf("got %q, want only the price, with the advice to edit the settings file", got)
	}
}

func TestSettingsFile_AcceptsGetIndexResponse(t *testing.T) {
	tier.Set(t, tier.Integration)
	const settings = `{"settings": {"analysis": {"analyzer": {"default": {"tokenizer": "standard"}}}},
		"mappings": {"properties": {"on": {"type": "boolean"}}}}`
	original := open(t, "").withTypedColumns(t, settings)
	original.createAndServe(t, "1", ordinary)
	original.rawRequest(t, "PUT", "ALIAS-1/_settings", `{"index.blocks.write": true}`)

	for i, query := range []string{"", "?flat_settings=true"} {
		e := original.withTypedColumns(t, original.rawRequest(t, "GET", "ALIAS-1"+query, ""))
		generation := strconv.Itoa(i + 2)
		must(t, e.TryWrite(t.Context(), doc("1")))
		rejected := e.createAndServe(t, generation, ordinary)
		if len(rejected) > 0 || !slices.Equal(e.BooleanFields(), []string{"on"}) {
			t.Errorf("got the rejections %v and the booleans %q, want none and on", rejected, e.BooleanFields())
		}

		e.requireCount(t, "ALIAS", `{"match": {"code": "AB"}}`, 1)
		// The pasted analyzer does not fold case.
		e.requireCount(t, "ALIAS", `{"match": {"code": "ab"}}`, 0)
		e.requireCount(t, "ALIAS-1-write", `{"match_all": {}}`, 1)
	}
}

func TestSettings_ExampleInManualWorks(t *testing.T) {
	tier.Set(t, tier.Integration)
	page, err := os.ReadFile("../../../docs/guides/store-opensearch.md")
	must(t, err)

	e := open(t, "")
	example := regexp.MustCompile("(?s)```json\n(.*?)```").FindSubmatch(page)[1]
	e = e.withTypedColumns(t, strings.ReplaceAll(string(example), `"catalog"`, `"`+e.alias+`_catalog"`))

	e.createAndServe(t, "1", `{"name":"Red Sofas"}`)
	e.requireCount(t, "ALIAS_catalog", `{"match": {"name": "couch"}}`, 1)
}
