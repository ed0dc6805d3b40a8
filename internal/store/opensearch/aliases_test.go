package opensearch_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// requireAliases checks the aliases of a generation's index, without the store's name and without
// the write alias.
func (f indexFixture) requireAliases(t *testing.T, generation string, want ...string) {
	t.Helper()
	var got []string
	listing := f.rawRequest(t, "GET", "_cat/aliases/ALIAS*?h=index,alias&s=alias", "")
	for line := range strings.Lines(strings.ReplaceAll(listing, f.alias, "ALIAS")) {
		if pair := strings.Fields(line); pair[0] == "ALIAS-"+generation && !strings.HasSuffix(pair[1], "-write") {
			got = append(got, pair[1])
		}
	}

	if !slices.Equal(got, want) {
		t.Fatalf("generation %s: got the aliases %q, want %q", generation, got, want)
	}
}

func TestSwitchToNewIndex_MovesAllAliases(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "")
	settings := func(text string) indexFixture {
		return e.withTypedColumns(t, strings.ReplaceAll(text, "ALIAS", e.alias))
	}

	e.rawRequest(t, "PUT", "_index_template/ALIAS",
		`{"index_patterns": ["ALIAS-*"], "template": {"aliases": {"ALIAS": {}, "ALIAS_template": {}}}}`)
	e = settings(`{"aliases": {"ALIAS_file": {"is_write_index": true}, "ALIAS_dropped": {}}}`)
	e.createGeneration(t, "1")
	e.requireAliases(t, "1")
	must(t, e.MakeLive(t.Context(), "1", false))
	must(t, e.Create(t.Context(), "1", target.Owner{})) // by a process that was frozen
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
	tier.Set(t, tier.Integration)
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
	e.resolveConflict(t, "1", true, "which is kept")
	e.requireHits(t, "1")

	e.rawRequest(t, "DELETE", "ALIAS-1/_alias/ALIAS", "")
	e.rawRequest(t, "PUT", "ALIAS/_doc/theirs", "{}") // an application writes while the alias is missing
	e.resolveConflict(t, "1", true, "deletes the index")
	must(t, e.Watch(t.Context(), "1", ""))
	e.requireHits(t, "1")

	e.createGeneration(t, "2")
	must(t, e.MakeLive(t.Context(), "2", false))
	must(t, e.Watch(t.Context(), "1", "2"))
	e.requireAliases(t, "1")
}

// resolveConflict does what 'store adopt' does for a live generation.
func (f indexFixture) resolveConflict(t *testing.T, generation string, displaced bool, effect string) {
	t.Helper()
	err := f.Watch(t.Context(), generation, "")
	requireContains(t, err, "kafkasync store adopt search", effect)
	conflict, ok := errors.AsType[target.AliasConflictError](err)
	if !ok || conflict.Displaced != displaced {
		t.Fatalf("got %#v, want a conflict with Displaced = %t", err, displaced)
	}
	must(t, conflict.Resolve(t.Context()))
	must(t, f.Watch(t.Context(), generation, ""))
}

// trial returns another store on the same server.
func (f indexFixture) trial(t *testing.T, settings string) indexFixture {
	t.Helper()
	cfg := opensearch.Config{URL: f.url, Index: f.alias + "_trial"}
	return indexFixture{newIndex(t, cfg, strings.ReplaceAll(settings, "ALIAS", f.alias)), f.url, cfg.Index}
}

func TestTrial_TakesLiveAliasOnlyWithConsent(t *testing.T) {
	tier.Set(t, tier.Integration)
	const theirs = "20260101-000000"
	for _, holder := range []string{"an alias", "an index", "another store"} {
		t.Run(holder, func(t *testing.T) {
			live := open(t, "")
			effect := "which is kept"
			switch holder {
			case "an alias":
				live.rawRequest(t, "PUT", "ALIAS_old", `{"aliases": {"ALIAS": {}}}`)
			case "an index":
				effect = "deletes the index"
			default:
				live.createGeneration(t, theirs)
				must(t, live.MakeLive(t.Context(), theirs, false))
			}
			live.rawRequest(t, "PUT", "ALIAS/_doc/"+theirs+"?refresh=true", "{}")

			e := live.trial(t, `{"aliases": {"ALIAS": {}, "ALIAS_trial_free": {}}}`)
			for _, generation := range []string{"1", "2"} {
				e.createGeneration(t, generation)
				must(t, e.MakeLive(t.Context(), generation, generation == "2")) // as for a smaller index
				requireContains(t, e.Watch(t.Context(), generation, ""), "during a trial")
				e.requireAliases(t, generation, "ALIAS", "ALIAS_free")
				live.requireHits(t, theirs)
			}

			e.resolveConflict(t, "2", false, effect)
			live.requireHits(t, "2")

			e.createGeneration(t, "3")
			must(t, e.MakeLive(t.Context(), "3", false))
			live.requireHits(t, "3")
		})
	}
}

func TestAliases_TwoStoresShareOneWithoutConsent(t *testing.T) {
	tier.Set(t, tier.Integration)
	const generation, settings = "20260101-000000", `{"aliases": {"ALIAS_all": {}}}`
	e := open(t, "")
	for _, one := range []indexFixture{
		e.withTypedColumns(t, strings.ReplaceAll(settings, "ALIAS", e.alias)),
		e.trial(t, settings),
	} {
		one.createGeneration(t, generation)
		must(t, one.MakeLive(t.Context(), generation, false))
	}
	e.requireCount(t, "ALIAS_all", `{"match_all": {}}`, 2)
}

func TestSeparator_NamesIndexAndCanBeChanged(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "")
	for _, c := range []struct{ separator, suffix string }{{"", "-1"}, {"_", "_2"}, {"-", "-3"}} {
		e.Index = newIndex(t, opensearch.Config{URL: e.url, Index: e.alias, Separator: c.separator}, "")
		e.createGeneration(t, c.suffix[1:])
		must(t, e.MakeLive(t.Context(), c.suffix[1:], false))
		if got := strings.TrimSpace(e.rawRequest(t, "GET", "_cat/aliases/ALIAS?h=index", "")); got != e.alias+c.suffix {
			t.Errorf("got the index %q, want the suffix %s", got, c.suffix)
		}
	}
}

// A lifecycle policy shrinks an index into a copy, which takes over its aliases and its name.
func TestRemove_AcceptsIndexThatResizeHasReplaced(t *testing.T) {
	tier.Set(t, tier.Integration)
	const first, second = "20260101-000000", "20260102-000000"
	e := open(t, "")
	e.createGeneration(t, first)
	must(t, e.MakeLive(t.Context(), first, false))

	e.rawRequest(t, "PUT", "ALIAS-shrunk", "")
	e.changeAliases(t, `{"remove_index": {"index": "ALIAS-`+first+`"}},
		{"add": {"index": "ALIAS-shrunk", "aliases": ["ALIAS", "ALIAS-manual", "ALIAS-`+first+`", "ALIAS-`+first+`-write"]}}`)

	e.createGeneration(t, second)
	must(t, e.Remove(t.Context(), first))
	e.requireAliases(t, "shrunk", "ALIAS", "ALIAS-"+first, "ALIAS-manual")

	must(t, e.MakeLive(t.Context(), second, true))
	e.requireAliases(t, second, "ALIAS", "ALIAS-manual")
	e.requireAliases(t, "shrunk")

	_, _ = e.Write(t.Context(), first, []target.Document{doc("late")}) // by a process that was frozen
	must(t, e.Refresh(t.Context(), second))
	e.requireHits(t, second)
}

func TestRemove_SaysHowToUnblockIndex(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "")
	e.createGeneration(t, "1")
	e.createGeneration(t, "2")

	must(t, e.MakeLive(t.Context(), "1", false))
	requireContains(t, e.Remove(t.Context(), "1"), "to fix: ", "kafkasync store adopt search")
	must(t, e.MakeLive(t.Context(), "2", false))

	e.rawRequest(t, "PUT", "ALIAS-1/_settings", `{"index.blocks.read_only": true}`)
	e.applyFix(t, e.Remove(t.Context(), "1"))
	must(t, e.Remove(t.Context(), "1"))
}
