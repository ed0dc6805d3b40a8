package opensearch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Settings that were saved from an application's index list the application's alias. If the store's
// index joined that alias, searches would return each document twice, and writes would fail.

// heldAlias is a name that the store's index should have, but another index has.
type heldAlias struct{ name, index string }

// withholdAliases removes from wanted the aliases that a foreign index holds, and returns them. It
// leaves the aliases that one of the live indexes has: someone has already chosen to share those.
func (ix *Index) withholdAliases(ctx context.Context, wanted aliases, live []*indexInfo) (held []heldAlias, err error) {
	names := slices.Sorted(maps.Keys(wanted))
	for _, name := range names {
		if name == ix.alias || slices.ContainsFunc(live, func(i *indexInfo) bool { return i.Aliases[name] != nil }) {
			continue
		}

		holders, err := ix.describeIndexes(ctx, name)
		if err != nil && !errors.Is(err, target.ErrDataLost) {
			return nil, fmt.Errorf("looking up the alias %s: %w", name, err)
		}

		for _, holder := range holders {
			// Stores may share an alias, unless the settings are a copy of the other store's.
			other := holder.storeAlias()
			if !holder.isCreatedByKafkasync() || other != ix.alias && slices.Contains(names, other) {
				held = append(held, heldAlias{name, holder.name})
				delete(wanted, name)
			}
		}
	}
	return held, nil
}

// storeAlias returns the index setting of the store that has created the index.
func (i *indexInfo) storeAlias() string {
	return i.name[:max(0, len(i.name)-len("-20261121-103000"))]
}

// aliasConflict describes held names, and what 'store adopt' would do about them.
func (ix *Index) aliasConflict(own string, held []heldAlias) target.AliasConflictError {
	var facts, effects []string
	for _, h := range held {
		fact := fmt.Sprintf("the alias %s points to the index %s", h.name, h.index)
		effect := fmt.Sprintf("takes the alias %s from the index %s, which is kept", h.name, h.index)
		if h.name == h.index {
			fact = h.name + " is an index instead of an alias"
			effect = "deletes the index " + h.name + ", and makes the name an alias"
		}
		facts = append(facts, fact)
		effects = append(effects, effect)
	}

	effect := strings.Join(effects, "; ")
	return target.AliasConflictError{Effect: effect, Fault: new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  strings.Join(facts, ", and ") + ", but the store writes to the index " + own,
		Risk:  "searches of " + held[0].name + " do not return the store's documents",
	}).WithFix("to switch these searches to the store: " + step.Command("kafkasync store adopt "+ix.store) + " (this " + step.Prose(effect) + ")")}
}

// displacedError reports that other indexes hold the store's own alias.
func (ix *Index) displacedError(generation string, held []heldAlias) error {
	conflict := ix.aliasConflict(ix.indexName(generation), held)
	conflict.WithFix(conflict.FixSteps() + "; or change the store's index setting in the config file")
	conflict.Displaced = true
	conflict.Resolve = func(ctx context.Context) error { return ix.MakeLive(ctx, generation, true) }
	return conflict
}

// withheldError reports the result of withholdAliases; nil if no alias is held.
func (ix *Index) withheldError(own *indexInfo, held []heldAlias) error {
	if len(held) == 0 {
		return nil
	}

	conflict := ix.aliasConflict(own.name, held)
	conflict.WithFix("during a trial, do nothing, or remove the alias from the settings file\nonly " + conflict.FixSteps())
	conflict.Resolve = func(ctx context.Context) error {
		actions := ix.actionsToAddAliases(own, own.plannedAliases().Aliases)
		for _, h := range held {
			actions = append(actions, newRemoveAliasAction(h.index, h.name))
		}
		return ix.updateAliases(ctx, actions)
	}
	return conflict
}
