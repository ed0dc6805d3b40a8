package leader

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Ownership stores the data that decides who owns a target. It is separate from the records,
// because a leader of an earlier release drops unknown fields, and 'store drop' deletes a record.
// It is implemented by *raftstate.Node.
type Ownership interface {
	Ownership(key string) string
	ChangeOwnership(ctx context.Context, key string, change func(value string) string) error
}

const (
	// installationKey holds the installation's random id. No value from the config file or the
	// database would work, because staging is cloned from production.
	installationKey = "installation"
	// takeoverKey, followed by a store's name, holds the Definition.Place that the store may take
	// from another owner, or anyPlace. It is deleted once the store is served.
	takeoverKey = "takeover/"
	anyPlace    = "*"
)

// installationID returns the installation's id, which the first call creates.
func (s *Leader) installationID(ctx context.Context) (string, error) {
	if id := s.records.Ownership(installationKey); id != "" {
		return id, nil
	}
	s.installationMu.Lock()
	defer s.installationMu.Unlock()
	err := s.records.ChangeOwnership(ctx, installationKey, func(id string) string { return cmp.Or(id, rand.Text()) })
	return s.records.Ownership(installationKey), cluster.RefusalIfNoLeader(err)
}

// mayTakeOver reports whether an operator has allowed the store's new index to replace the
// documents of another owner.
func (s *Leader) mayTakeOver(name string, known *record.Record) bool {
	place := s.records.Ownership(takeoverKey + name)
	return !s.cfg.Ephemeral && known.Next != nil && (place == anyPlace || place == known.Next.Definition.Place)
}

// allowTakeover records the target (Definition.Place) that a store may take over; "" revokes the
// permission.
func (s *Leader) allowTakeover(ctx context.Context, name, place string) error {
	if s.records.Ownership(takeoverKey+name) == place {
		return nil
	}
	err := s.records.ChangeOwnership(ctx, takeoverKey+name, func(string) string { return place })
	s.wakeLongPolls(name)
	return cluster.RefusalIfNoLeader(err)
}

// addOwner adds the store's identity to an answer, and whether the store may replace another owner.
func (s *Leader) addOwner(ctx context.Context, name string, answer *record.Answer) (err error) {
	if known := &answer.Record; known.Served != nil && known.Next == nil {
		if err := s.allowTakeover(ctx, name, ""); err != nil {
			return err
		}
	}
	answer.Ephemeral, answer.TakeOver = s.cfg.Ephemeral, s.mayTakeOver(name, &answer.Record)
	answer.Installation, err = s.installationID(ctx)
	return err
}

// AdoptTargets lets the stores of a pipeline that have never completed a load replace their
// targets' owners. After 'recover --adopt-slot', the former owner is this installation before it
// lost its state.
func (s *Leader) AdoptTargets(ctx context.Context, pipeline string) error {
	places := map[string]string{}
	for _, one := range s.currentConfig().Stores {
		if one.Pipeline == pipeline {
			places[one.Name] = anyPlace // no process may have reported yet
		}
	}
	for name, text := range s.records.Stores() {
		known, _ := decodeRecord(text) // the status shows the error
		if delete(places, name); known.Served == nil && known.Next != nil && known.Next.Definition.Pipeline == pipeline {
			places[name] = known.Next.Definition.Place
		}
	}
	for name, place := range places {
		if err := s.allowTakeover(ctx, name, place); err != nil {
			return fmt.Errorf("letting store %s take over its target: %w", name, err)
		}
	}
	return nil
}

// awaitsTakeover reports whether the store is blocked because its target has another owner.
func (o *storeCommand) awaitsTakeover() bool {
	return o.known.Next != nil && slices.ContainsFunc(o.live, func(r record.Report) bool { return r.Foreign })
}

// takeOver is 'store adopt' for a target that belongs to another owner.
func (o *storeCommand) takeOver(ctx context.Context) (api.Result, error) {
	if o.leader.cfg.Ephemeral {
		return api.Result{}, api.Refuse(api.Conflict, "an ephemeral run never replaces a normal run's documents", "",
			"give store "+o.Store+" its own index or prefix in the config file")
	}
	d := &o.known.Next.Definition
	effect := "Searches switch to the new index once it is complete. The other owner's index is kept: delete it if it is not needed."
	if d.InPlace {
		effect = "The other owner's data is overwritten, and the other owner can no longer write."
	}
	result := api.Result{Text: fmt.Sprintf("Store %s takes over its target (%s). %s", o.Store, d.Place, effect)}
	if o.DryRun {
		return result, nil
	}
	err := o.leader.allowTakeover(ctx, o.Store, d.Place)
	result.Done = err == nil
	return result, err
}
