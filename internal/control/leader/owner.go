package leader

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Ownership is a key-value map in Raft that holds this installation's id, and the permissions to
// overwrite another owner's target. These values are kept outside record.Record, because 'store
// drop' deletes the whole Record. Ownership is implemented by *raftstate.Node.
type Ownership interface {
	InstallationID() string
	OwnershipValue(key string) string
	UpdateOwnershipValue(ctx context.Context, key string, change func(value string) string) error
}

// Name says whether the installation owns the config file's name, and with it the stores' consumer
// groups and topics. It is implemented by *installation.Name.
type Name interface {
	MayWork() bool
	IsTaken() bool
}

const (
	// takeoverKey, followed by a store's name, is the key that holds an operator's permission to
	// overwrite a target that belongs to another store or installation. The value names the target,
	// such as "index products", or is anyTarget. The key is deleted once the store's new generation
	// is live.
	takeoverKey = "takeover/"
	anyTarget   = "*"
)

// mayOverwriteForeignTarget reports whether an operator has allowed the store's new generation to
// replace documents that another store or another kafkasync installation has written.
func (l *Leader) mayOverwriteForeignTarget(name string, known *record.Record) bool {
	place := l.records.OwnershipValue(takeoverKey + name)
	return !l.cfg.Ephemeral && known.Next != nil && (place == anyTarget || place == known.Next.Definition.Place)
}

// allowOverwritingTarget records that a store may overwrite a target that belongs to another store
// or installation. targetName is a Definition.Place, such as "index products"; "" revokes the
// permission.
func (l *Leader) allowOverwritingTarget(ctx context.Context, name, targetName string) error {
	if l.records.OwnershipValue(takeoverKey+name) == targetName {
		return nil
	}
	err := l.records.UpdateOwnershipValue(ctx, takeoverKey+name, func(string) string { return targetName })
	l.stores.Wake(name)
	return cluster.RefusalIfNoLeader(err)
}

// addOwnershipInfo tells a store process which installation id to record as the owner of
// its target, and whether it may overwrite a target that someone else owns. It revokes that
// permission once the store's generation is live.
func (l *Leader) addOwnershipInfo(ctx context.Context, name string, answer *record.Answer) error {
	if known := &answer.Record; known.Live != nil && known.Next == nil {
		if err := l.allowOverwritingTarget(ctx, name, ""); err != nil {
			return err
		}
	}

	answer.Ephemeral = l.cfg.Ephemeral
	answer.TakeOver = l.mayOverwriteForeignTarget(name, &answer.Record)
	answer.Installation = l.records.InstallationID()
	return nil
}

// AllowTargetTakeover allows a pipeline's stores to overwrite targets that belong to another
// installation. After losing its state, this installation has a new id, so its own targets look like
// someone else's.
func (l *Leader) AllowTargetTakeover(ctx context.Context, pipeline string) error {
	for name, place := range l.placesToTakeOver(pipeline) {
		if err := l.allowOverwritingTarget(ctx, name, place); err != nil {
			return fmt.Errorf("letting store %s take over its target: %w", name, err)
		}
	}
	return nil
}

// StoresToTakeOver returns the stores that AllowTargetTakeover applies to, sorted.
func (l *Leader) StoresToTakeOver(pipeline string) []string {
	return slices.Sorted(maps.Keys(l.placesToTakeOver(pipeline)))
}

// placesToTakeOver returns the target of each store that has never completed a load, or that has
// found another owner there.
func (l *Leader) placesToTakeOver(pipeline string) map[string]string {
	places := map[string]string{}
	for _, one := range l.stores.Configured().Stores {
		if one.Pipeline == pipeline {
			places[one.Name] = anyTarget // no process may have reported yet
		}
	}

	for name, known := range l.stores.SharedRecords() {
		delete(places, name)
		if known.Next == nil || known.Next.Definition.Pipeline != pipeline {
			continue
		}
		if known.Live == nil || slices.ContainsFunc(l.stores.Live(name), findsOtherOwner) {
			places[name] = known.Next.Definition.Place
		}
	}
	return places
}

func findsOtherOwner(r record.Report) bool {
	return slices.ContainsFunc(r.Conditions, func(c condition.Condition) bool { return c.Kind == condition.ForeignTarget })
}
