package leader

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Ownership is a key-value map in Raft that holds this installation's id, and the permissions to
// overwrite another owner's target. These values are kept outside record.Record, because 'store
// drop' deletes the whole Record. Ownership is implemented by *raftstate.Node.
type Ownership interface {
	OwnershipValue(key string) string
	UpdateOwnershipValue(ctx context.Context, key string, change func(value string) string) error
}

const (
	// installationKey holds a random id that identifies this kafkasync installation as the owner of
	// its targets. An id derived from the config file or the database would not be unique, because
	// staging is often cloned from production.
	installationKey = "installation"
	// takeoverKey, followed by a store's name, is the key that holds an operator's permission to
	// overwrite a target that belongs to another store or installation. The value names the target,
	// such as "index products", or is anyTarget. The key is deleted once the store's new generation
	// is live.
	takeoverKey = "takeover/"
	anyTarget   = "*"
)

// installationID returns the installation's id, which the first call creates.
func (l *Leader) installationID(ctx context.Context) (string, error) {
	if id := l.records.OwnershipValue(installationKey); id != "" {
		return id, nil
	}
	l.installationMu.Lock()
	defer l.installationMu.Unlock()
	err := l.records.UpdateOwnershipValue(ctx, installationKey, func(id string) string { return cmp.Or(id, rand.Text()) })
	return l.records.OwnershipValue(installationKey), cluster.RefusalIfNoLeader(err)
}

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
func (l *Leader) addOwnershipInfo(ctx context.Context, name string, answer *record.Answer) (err error) {
	if known := &answer.Record; known.Live != nil && known.Next == nil {
		if err := l.allowOverwritingTarget(ctx, name, ""); err != nil {
			return err
		}
	}

	answer.Ephemeral = l.cfg.Ephemeral
	answer.TakeOver = l.mayOverwriteForeignTarget(name, &answer.Record)
	answer.Installation, err = l.installationID(ctx)
	return err
}

// AllowTargetTakeover allows a pipeline's stores to overwrite targets that belong to another
// installation. It applies only to stores that have never completed a load. 'recover --adopt-slot'
// needs this: after losing its state, this installation has a new id, so its own targets look like
// someone else's.
func (l *Leader) AllowTargetTakeover(ctx context.Context, pipeline string) error {
	places := map[string]string{}
	for _, one := range l.stores.Configured().Stores {
		if one.Pipeline == pipeline {
			places[one.Name] = anyTarget // no process may have reported yet
		}
	}

	for name, known := range l.stores.SharedRecords() {
		delete(places, name)
		if known.Live == nil && known.Next != nil && known.Next.Definition.Pipeline == pipeline {
			places[name] = known.Next.Definition.Place
		}
	}

	for name, place := range places {
		if err := l.allowOverwritingTarget(ctx, name, place); err != nil {
			return fmt.Errorf("letting store %s take over its target: %w", name, err)
		}
	}
	return nil
}
