package opensearch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// aliases holds the definitions (filter, routing, is_write_index) of aliases by name.
type aliases map[string]map[string]any

// aliasesKey is the key in an index's _meta that lists the aliases to add when the index goes live.
const aliasesKey = "kafkasync_aliases"

// aliasPlan holds the aliases that an index gets when it goes live. If they were added while the
// index is loading, searches would return hits from both the old and the new index.
type aliasPlan struct {
	Aliases aliases `json:"aliases"` // from the settings file and from index templates
	// Unchecked means that the new index may still have aliases from index templates. Create clears
	// it after moving those aliases into this plan.
	Unchecked bool `json:"unchecked,omitempty"`
}

func (i *indexInfo) plannedAliases() aliasPlan {
	var plan aliasPlan
	// Ignore the error: an index without this key has no plan.
	_ = json.Unmarshal(i.Mappings.Meta[aliasesKey], &plan)
	if plan.Aliases == nil {
		plan.Aliases = aliases{}
	}
	return plan
}

// aliasAction is an action of POST /_aliases.
type aliasAction map[string]map[string]any

func newRemoveAliasAction(index, alias string) aliasAction {
	if index == alias { // an index and an alias cannot share a name
		return aliasAction{"remove_index": {"index": index}}
	}
	return aliasAction{"remove": {"index": index, "alias": alias}}
}

// updateAliases applies all actions atomically.
func (ix *Index) updateAliases(ctx context.Context, actions []aliasAction) error {
	if len(actions) == 0 {
		return nil
	}
	return ix.client.Send(ctx, http.MethodPost, "/_aliases", map[string]any{"actions": actions}, nil)
}

// postponeTemplateAliases removes the aliases that index templates have put on a new index.
// It saves them in the index's _meta, so that MakeLive can add them back once the index is fully
// loaded.
func (ix *Index) postponeTemplateAliases(ctx context.Context, index *indexInfo) error {
	plan := index.plannedAliases()
	if !plan.Unchecked { // Create was repeated, and the index may be live by now
		return nil
	}

	var actions []aliasAction
	for name, definition := range index.Aliases {
		if name == index.name+writeSuffix {
			continue
		}
		actions = append(actions, newRemoveAliasAction(index.name, name))
		if _, inFile := plan.Aliases[name]; !inFile {
			plan.Aliases[name] = definition
		}
	}

	if len(actions) > 0 { // saved first, so that a crash loses no alias
		if err := ix.putMeta(ctx, index, aliasesKey, plan); err != nil {
			return err
		}
	}
	if err := ix.updateAliases(ctx, actions); err != nil {
		return err
	}

	plan.Unchecked = false
	return ix.putMeta(ctx, index, aliasesKey, plan)
}

// indexesBehindAlias returns the indexes that the store's alias resolves to.
func (ix *Index) indexesBehindAlias(ctx context.Context) ([]*indexInfo, error) {
	all, err := ix.describeIndexes(ctx, ix.alias)
	if errors.Is(err, target.ErrDataLost) {
		return nil, nil
	}
	return all, err
}

// MakeLive implements target.Switcher. It points the store's alias at the new index. The other
// aliases of the previous index move in the same atomic request. MakeLive refuses to replace an
// index that is newer, or that kafkasync did not create, unless the adopt argument is true.
// Even then it takes no alias from a third index: that consent may be about a trial's size.
func (ix *Index) MakeLive(ctx context.Context, generation string, adopt bool) error {
	ix.aliasMu.Lock()
	defer ix.aliasMu.Unlock()

	own, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil {
		return err
	}
	live, err := ix.indexesBehindAlias(ctx)
	if err != nil {
		return err
	}

	wanted := own.plannedAliases().Aliases
	var actions []aliasAction
	for _, previous := range live {
		if previous.name == own.name {
			continue
		}
		if !adopt {
			if err := ix.checkAliasMoveAllowed(previous, generation); err != nil {
				return err
			}
		}
		actions = append(actions, ix.planAliasRemoval(previous, wanted)...)
	}

	if _, err := ix.withholdAliases(ctx, wanted, live); err != nil { // Watch reports them
		return err
	}

	if err := ix.Refresh(ctx, generation); err != nil {
		return err
	}
	return ix.updateAliases(ctx, append(ix.actionsToAddAliases(own, wanted), actions...))
}

// checkAliasMoveAllowed returns an error if moving the alias away from an index needs an operator's
// consent.
func (ix *Index) checkAliasMoveAllowed(previous *indexInfo, generation string) error {
	const complete = "the new index is complete, but "
	var what, effect string
	switch {
	case previous.isCreatedByKafkasync() && previous.name[max(0, len(previous.name)-len(generation)):] < generation:
		return nil
	case previous.isCreatedByKafkasync(): // this process was frozen, or a node's clock was wrong
		what = fmt.Sprintf("the alias already points to the index %s, which is newer than %s", previous.name, ix.indexName(generation))
	case previous.name == ix.alias:
		what = fmt.Sprintf(complete+"the name %s is taken by an index that kafkasync did not create", previous.name)
		effect = " (this deletes the existing index)"
	default:
		what = fmt.Sprintf(complete+"the alias %s points to %s, which kafkasync did not create", ix.alias, previous.name)
		effect = " (the existing index is kept)"
	}

	return target.AliasConflictError{Fault: new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  what,
	}).WithFix("to switch to the new index: " + step.Command("kafkasync store adopt "+ix.store) + step.Prose(effect) +
		"; or change the store's index setting in the config file")}
}

// planAliasRemoval returns the actions that remove the previous index's aliases, and copies the
// manually created aliases into newAliases. Aliases from the settings file or an index template are
// not copied, because the user may since have removed them from that file or template.
func (ix *Index) planAliasRemoval(previous *indexInfo, newAliases aliases) (actions []aliasAction) {
	planned := previous.plannedAliases().Aliases
	for _, name := range slices.Sorted(maps.Keys(previous.Aliases)) {
		if name == previous.name+writeSuffix {
			continue
		}
		actions = append(actions, newRemoveAliasAction(previous.name, name))
		_, wasPlanned := planned[name]
		_, isWanted := newAliases[name]
		if !wasPlanned && !isWanted && !ix.namesGeneration(name) {
			newAliases[name] = previous.Aliases[name]
		}
	}

	if previous.name == ix.alias {
		return []aliasAction{newRemoveAliasAction(previous.name, ix.alias)}
	}
	return actions
}

// namesGeneration reports whether an alias is the index name or the write alias of a generation.
// The copy that a shrink or split makes of an index has both. On the new index, they would let in
// the late writes of the old generation.
func (ix *Index) namesGeneration(alias string) bool {
	generation, ok := strings.CutPrefix(strings.TrimSuffix(alias, writeSuffix), ix.indexName(""))
	return ok && indexTimestampPattern.MatchString(generation)
}

// actionsToAddAliases returns the actions that add the store's own alias and extraAliases to an
// index. It skips the aliases that the index already has.
func (ix *Index) actionsToAddAliases(index *indexInfo, extraAliases aliases) (actions []aliasAction) {
	all := aliases{ix.alias: nil}
	maps.Copy(all, extraAliases)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if _, has := index.Aliases[name]; !has {
			fields := map[string]any{"index": index.name, "alias": name}
			maps.Copy(fields, all[name])
			actions = append(actions, aliasAction{"add": fields})
		}
	}
	return actions
}

// Watch implements target.Switcher. It checks that the live index still has its aliases, and
// restores deleted ones. If the store's alias points to some other index, Watch returns an error
// and changes nothing, because an operator may have moved the alias on purpose, as a rollback.
func (ix *Index) Watch(ctx context.Context, generation, next string) error {
	// Without the lock, MakeLive could move the alias between the read and the restore, which would
	// put the alias on two indexes.
	ix.aliasMu.Lock()
	defer ix.aliasMu.Unlock()

	live, err := ix.indexesBehindAlias(ctx)
	if err != nil {
		return err
	}

	var own *indexInfo
	var held []heldAlias
	for _, index := range live {
		switch index.name {
		case ix.indexName(generation):
			own = index
		case ix.indexName(next): // MakeLive has run, but the Raft state does not show it yet
			return nil
		default:
			held = append(held, heldAlias{ix.alias, index.name})
		}
	}
	if own == nil {
		if own, err = ix.fetchIndexInfo(ctx, generation); err != nil {
			return err
		}
	}

	if len(held) > 0 {
		return ix.displacedError(generation, held)
	}

	wanted := own.plannedAliases().Aliases
	if held, err = ix.withholdAliases(ctx, wanted, []*indexInfo{own}); err != nil {
		return err
	}
	if err := ix.updateAliases(ctx, ix.actionsToAddAliases(own, wanted)); err != nil {
		return fmt.Errorf("restoring the aliases of %s: %w", own.name, err)
	}
	return ix.withheldError(own, held)
}
