package opensearch_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store"
)

// hasAliases checks the aliases of a fill's index, without the store's name and without the write alias.
func (e engine) hasAliases(t *testing.T, fill string, want ...string) {
	t.Helper()
	var got []string
	for line := range strings.Lines(strings.ReplaceAll(e.ask(t, "GET", "_cat/aliases/ALIAS*?h=index,alias&s=alias", ""), e.alias, "ALIAS")) {
		if pair := strings.Fields(line); pair[0] == "ALIAS-"+fill && !strings.HasSuffix(pair[1], "-write") {
			got = append(got, pair[1])
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("fill %s: got the aliases %q, want %q", fill, got, want)
	}
}

func TestAllAliasesMoveWhenTheNewIndexIsComplete(t *testing.T) {
	e := open(t, "")
	settings := func(text string) engine { return e.typed(t, strings.ReplaceAll(text, "ALIAS", e.alias)) }
	e.ask(t, "PUT", "_index_template/ALIAS", `{"index_patterns": ["ALIAS-*"], "template": {"aliases": {"ALIAS": {}, "ALIAS_template": {}}}}`)
	e = settings(`{"aliases": {"ALIAS_file": {"is_write_index": true}, "ALIAS_dropped": {}}}`)
	e.fill(t, "1")
	e.hasAliases(t, "1")
	must(t, e.Serve(t.Context(), "1", false))
	must(t, e.Create(t.Context(), "1", store.Owner{})) // by a process that was frozen
	e.ask(t, "PUT", "ALIAS-1/_alias/ALIAS_manual", `{"filter": {"ids": {"values": ["2"]}}}`)
	e.ask(t, "PUT", "ALIAS_other", `{"aliases": {"ALIAS_file": {}}}`)
	e.ask(t, "PUT", "ALIAS_other/_doc/1?refresh=true", `{}`)

	e = settings(`{"aliases": {"ALIAS_file": {"is_write_index": true}}}`)
	e.fill(t, "2")
	e.ask(t, "PUT", "ALIAS-2/_doc/filtered", `{}`)
	must(t, e.Mark(t.Context(), "2", 0, 1))
	e.hasAliases(t, "1", "ALIAS", "ALIAS_dropped", "ALIAS_file", "ALIAS_manual", "ALIAS_template")
	e.hasAliases(t, "2")

	must(t, e.Serve(t.Context(), "2", false))
	e.hasAliases(t, "1")
	e.hasAliases(t, "2", "ALIAS", "ALIAS_file", "ALIAS_manual", "ALIAS_template")
	e.counts(t, "ALIAS_manual", `{"match_all": {}}`, 1)
	e.counts(t, "ALIAS_file", `{"match_all": {}}`, 3) // with the other index
}

func TestADeletedAliasIsRestoredAndAMovedOneIsReported(t *testing.T) {
	e := open(t, "")
	e = e.typed(t, `{"aliases": {"`+e.alias+`_all": {}}}`)
	e.fill(t, "1")
	must(t, e.Serve(t.Context(), "1", false))
	for _, alias := range []string{"ALIAS", "ALIAS_all"} {
		e.ask(t, "DELETE", "ALIAS-1/_alias/"+alias, "")
		must(t, e.Watch(t.Context(), "1", ""))
		e.hasAliases(t, "1", "ALIAS", "ALIAS_all")
	}

	e.ask(t, "PUT", "ALIAS_old", `{"aliases": {"ALIAS": {}}}`)
	says(t, e.Watch(t.Context(), "1", ""), "points to the index "+e.alias+"_old")
	e.ask(t, "DELETE", "ALIAS-1/_alias/ALIAS", "")
	e.follow(t, e.Watch(t.Context(), "1", ""))
	e.ask(t, "PUT", "ALIAS/_doc/1", "{}") // an application writes while the alias is missing
	e.follow(t, e.Watch(t.Context(), "1", ""))
	must(t, e.Watch(t.Context(), "1", ""))
	e.finds(t, "1")

	e.fill(t, "2")
	must(t, e.Serve(t.Context(), "2", false))
	must(t, e.Watch(t.Context(), "1", "2"))
	e.hasAliases(t, "1")
}
