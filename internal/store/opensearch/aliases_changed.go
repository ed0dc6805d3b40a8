package opensearch

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// An administrator can change the aliases through which a store writes and applications search.
// Such a change may be deliberate, so it is reported, and not undone.

// writeAliasError reports that a write alias does not lead to its index. why completes a sentence
// about the alias.
func (ix *Index) writeAliasError(generation, why string, cause error) error {
	alias, index := ix.writeAliasName(generation), ix.indexName(generation)
	restore := fmt.Sprintf(`POST /_aliases {"actions": [{"remove": {"index": "*", "alias": %q}}, {"add": {"index": %q, "alias": %[1]q}}]}`,
		alias, index)

	return target.OutageError{Err: &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the store cannot write to the index %s, because its write alias %s %s", index, alias, why),
		Fix:   "put the alias on this index alone: " + restore,
		Err:   cause,
	}}
}

// misdirectedError reports that the engine has sent a document to another index.
func (ix *Index) misdirectedError(ctx context.Context, generation, other string) error {
	ix.misdirected.Store(generation, other)
	if err := ix.requireWriteAliasRestored(ctx, generation); err != nil {
		return err
	}

	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the search engine has sent a document for the index %s to the index %s", ix.indexName(generation), other),
		Fix:   "if an ingest pipeline sets _index, remove that processor",
	}
}

// requireWriteAliasRestored returns an error while a write alias that has misdirected a document
// leads to another index. Otherwise each retry would overwrite that index's documents.
func (ix *Index) requireWriteAliasRestored(ctx context.Context, generation string) error {
	other, misdirected := ix.misdirected.Load(generation)
	if !misdirected {
		return nil
	}

	alias := ix.writeAliasName(generation)
	holders, err := ix.describeIndexes(ctx, alias)
	if err != nil && !engine.IsRefusal(err) { // the user may have no privileges on the other index
		return err
	}

	for _, index := range holders {
		isWriteIndex := len(holders) == 1 || index.Aliases[alias]["is_write_index"] == true
		if isWriteIndex && index.name == ix.indexName(generation) {
			ix.misdirected.Delete(generation)
			return nil
		}
	}

	return ix.writeAliasError(generation, fmt.Sprintf("has sent documents to the index %s", other), nil)
}

// checkWriteRouting returns an error if the write alias has a routing value. It sends documents to
// other shards than their IDs do, which leaves their older versions in place. No response shows
// that, so only a reindex repairs it.
func checkWriteRouting(index *indexInfo) error {
	alias := index.name + writeSuffix
	if index.Aliases[alias]["index_routing"] == nil {
		return nil
	}

	return target.DamageError{Why: "the write alias " + alias + " was given a routing value, which misplaces documents"}
}

// narrowedAliasWarnings reports a filter or a routing value on the store's alias, unless it is from
// the settings file or an index template.
func (ix *Index) narrowedAliasWarnings(index *indexInfo) []kafkasync.Finding {
	if !index.isCreatedByKafkasync() {
		return nil
	}

	actual, planned := index.Aliases[ix.alias], index.plannedAliases().Aliases[ix.alias]
	var added []string
	if actual["filter"] != nil && planned["filter"] == nil {
		added = append(added, "a filter")
	}
	if actual["search_routing"] != nil && planned["search_routing"] == nil && planned["routing"] == nil {
		added = append(added, "a routing value")
	}
	if len(added) == 0 {
		return nil
	}

	reset := fmt.Sprintf(`POST /_aliases {"actions": [{"add": {"index": %q, "alias": %q}}]}`, index.name, ix.alias)
	return []kafkasync.Finding{finding.Warning(finding.IndexMappings,
		fmt.Sprintf("the alias %s has %s, which the store's settings file does not define", ix.alias, strings.Join(added, " and ")),
		"searches of the alias may miss documents that the query returns",
		"if that is intended, define the alias in the settings file; otherwise: "+reset)}
}
