package opensearch_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store"
)

// requireAliases checks the aliases of a generation's index, without the store's name and without
// the write alias.
func (e indexFixture) requireAliases(t *testing.T, generation string, want ...string) {
	t.Helper()
	var got []string
	for line := range strings.Lines(strings.ReplaceAll(e.rawRequest(t, "GET", "_cat/aliases/ALIAS*?h=index,alias&s=alias", ""), e.alias, "ALIAS")) {
		if pair := strings.Fields(line); pair[0] == "ALIAS-"+generation && !strings.HasSuffix(pair[1], "-write") {
			got = append(got, pair[1])
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("fill %s: got the aliases %q, want %q", generation, got, want)
	}
}

func TestSwitchToNewIndex_MovesAllAliases(t *testing.T) {
	e := open(t, "")
	settings := func(text string) indexFixture {
		return e.withTypedColumns(t, strings.ReplaceAll(text, "ALIAS", e.alias))
	}
	e.rawRequest(t, "PUT", "_index_template/ALIAS", `{"index_patterns": ["ALIAS-*"], "template": {"aliases": {"ALIAS": {}, "ALIAS_template": {}}}}`)
	e = settings(`{"aliases": {"ALIAS_file": {"is_write_index": true}, "ALIAS_dropped": {}}}`)
	e.createGeneration(t, "1")
	e.requireAliases(t, "1")
	must(t, e.MakeLive(t.Context(), "1", false))
	must(t, e.Create(t.Context(), "1", store.Owner{})) // by a process that was frozen
	e.rawRequest(t, "PUT", "ALIAS-1/_alias/ALIAS_manual", `{"filter": {"ids": {"values": ["2"]}}}`)
	e.rawRequest(t, "PUT", "ALIAS_other", `{"aliases": {"ALIAS_file": {}}}`)
	e.rawRequest(t, "PUT", "ALIAS_other/_doc/1?refresh=true", `{}`)

	e = settings(`{"aliases": {"ALIAS_file": {"is_write_index": true}}}`)
	e.createGeneration(t, "2")
	e.rawRequest(t, "PUT", "ALIAS-2/_doc/filtered", `{}`)
	must(t, e.CheckAndRaiseDataLossCounter(t.Context(), "2", 0, 1))
	e.requireAliases(t, "1", "ALIAS", "ALIAS_dropped", "ALIAS_file", "ALIAS_manual", "ALIAS_template")
	e.requireAliases(t, "2")

	must(t, e.MakeLive(t.Context(), "2", false))
	e.requireAliases(t, "1")
	e.requireAliases(t, "2", "ALIAS", "ALIAS_file", "ALIAS_manual", "ALIAS_template")
	e.requireCount(t, "ALIAS_manual", `{"match_all": {}}`, 1)
	e.requireCount(t, "ALIAS_file", `{"match_all": {}}`, 3) // with the other index
}

func TestAliasCheck_RestoresDeletedAliasAndReportsMovedAlias(t *testing.T) {
	e := open(t, "")
	e = e.withTypedColumns(t, `{"aliases": {"`+e.alias+`_all": {}}}`)
	e.createGeneration(t, "1")
	must(t, e.MakeLive(t.Context(), "1", false))
	for _, alias := range []string{"ALIAS", "ALIAS_all"} {
		e.rawRequest(t, "DELETE", "ALIAS-1/_alias/"+alias, "")
		must(t, e.Watch(t.Context(), "1", ""))
		e.requireAliases(t, "1", "ALIAS", "ALIAS_all")
	}

	e.rawRequest(t, "PUT", "ALIAS_old", `{"aliases": {"ALIAS": {}}}`)
	requireContains(t, e.Watch(t.Context(), "1", ""), "points to the index "+e.alias+"_old")
	e.rawRequest(t, "DELETE", "ALIAS-1/_alias/ALIAS", "")
	e.applyFix(t, e.Watch(t.Context(), "1", ""))
	e.rawRequest(t, "PUT", "ALIAS/_doc/1", "{}") // an application writes while the alias is missing
	e.applyFix(t, e.Watch(t.Context(), "1", ""))
	must(t, e.Watch(t.Context(), "1", ""))
	e.requireHits(t, "1")

	e.createGeneration(t, "2")
	must(t, e.MakeLive(t.Context(), "2", false))
	must(t, e.Watch(t.Context(), "1", "2"))
	e.requireAliases(t, "1")
}
