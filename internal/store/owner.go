package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// A target has one owner, so that a staging installation with a copy of production's config file
// cannot replace production's documents.

// isEphemeral reports whether the store runs under 'run --ephemeral', which keeps no
// state between runs. The delete guard does not apply to such a run.
func (s *Store) isEphemeral() bool { return s.leader.CachedState().Ephemeral }

// ownerIdentity returns the label with which this store marks its generations as its own. The label
// is zero without an answer from the leader.
func (s *Store) ownerIdentity(answer *record.Answer) target.Owner {
	if answer.Installation == "" {
		return target.Owner{}
	}
	return target.Owner{Installation: answer.Installation, Store: s.cfg.Name, Ephemeral: answer.Ephemeral}
}

// signRequests passes the leader's latest answer on to a target that checks its owner itself.
func (s *Store) signRequests(answer *record.Answer) {
	if signer, ok := s.cfg.Target.Owners.(target.Signer); ok {
		signer.SignAs(s.ownerIdentity(answer), answer.TakeOver)
	}
}

// generationsOfOtherStores returns the generations in the target that are not
// this store's. A generation without an owner counts as this store's if the store's Raft state
// lists it.
func (gen *generation) generationsOfOtherStores(ctx context.Context, answer *record.Answer) ([]target.Ownership, error) {
	s := gen.store
	own := s.ownerIdentity(answer)
	known := &answer.Record
	if s.cfg.Target.Owners == nil || own == (target.Owner{}) {
		return nil, nil
	}

	claims, err := s.cfg.Target.Owners.ListOwners(ctx)
	if err == nil && len(claims) == 0 {
		claims, err = gen.findKeysOfOtherProgram(ctx, answer)
	}

	// Keep only the generations that conflict with this store. Once the target has a live
	// generation, ignore other stores' generations that are not live. Otherwise, after a takeover
	// with 'store adopt', the previous owner's leftover generation would block every reindex.
	established := known.Live != nil || slices.ContainsFunc(claims, func(c target.Ownership) bool { return c.Live })
	return slices.DeleteFunc(claims, func(c target.Ownership) bool {
		if c.IsOfOtherProgram() { // or ours, if the store has a live generation
			return known.Live != nil
		}
		if c.Owner == (target.Owner{}) {
			return !c.Live || known.Generation(c.Generation) != nil || slices.Contains(known.Retired, c.Generation)
		}
		return c.Owner == own || !c.Live && established && !c.Owner.Ephemeral
	}), err
}

// findKeysOfOtherProgram returns a claim for keys without metadata, unless they are the store's own.
// An ephemeral run has a target that is meant for tests, and could not ask for an approval.
func (gen *generation) findKeysOfOtherProgram(ctx context.Context, answer *record.Answer) ([]target.Ownership, error) {
	keyspace, isShared := gen.target.Reader.(target.SharedKeyspace)
	if !isShared || answer.Ephemeral {
		return nil, nil
	}

	claims, err := gen.target.FindKeysOfOtherProgram(ctx, gen.loader)
	if len(claims) == 0 || answer.StateOf(gen.name).WhyKind != record.ReindexAfterWipe {
		return claims, err
	}

	// The metadata is missing both after Redis has evicted it, and on another server.
	if areOurs, err := gen.hasCurrentDocumentIn(ctx, keyspace); err != nil || areOurs {
		return nil, err
	}
	return claims, nil
}

// hasCurrentDocumentIn reports whether the key of one of the first rows holds that row's document.
func (gen *generation) hasCurrentDocumentIn(ctx context.Context, keyspace target.SharedKeyspace) (found bool, _ error) {
	ids, _, err := gen.loader.Keys(ctx, "", target.FirstRows)
	if err != nil {
		return false, err
	}

	err = gen.loader.Load(ctx, target.NewDocuments(ids, 0), func(docs []target.Document, _ map[string]error) (err error) {
		if !found {
			found, err = keyspace.HoldsAny(ctx, docs)
		}
		return err
	})
	return found, err
}

// checkTakeoverAllowed returns an error unless the store may replace all the given generations,
// which belong to other stores.
func (s *Store) checkTakeoverAllowed(answer *record.Answer, foreign []target.Ownership) error {
	for _, c := range foreign {
		sibling := c.Owner.Installation == answer.Installation
		renamed := sibling && !slices.Contains(s.loaded.Load().siblings, c.Owner.Store)
		if !c.Owner.Ephemeral && !renamed && !answer.TakeOver {
			fault := c.OwnershipConflictFault(s.cfg.Definition.Place, s.ownerIdentity(answer))
			return condition.Mark(condition.ForeignTarget, condition.NeedsApproval, fault)
		}
	}
	return nil
}

// createIfTargetIsOurs creates the new generation, unless the target belongs to
// another store or kafkasync installation.
func (f *filler) createIfTargetIsOurs(ctx context.Context, answer *record.Answer) error {
	// Once a conflict was found, keep returning it, even if the other store's data has disappeared.
	// Otherwise, after a Redis FLUSHALL for example, this store would claim the empty target, and
	// keep the rightful owner from reloading its documents.
	if f.ownerConflict != nil && !answer.TakeOver {
		return f.ownerConflict
	}

	foreign, err := f.gen.generationsOfOtherStores(ctx, answer)
	if err != nil {
		return err
	}
	if err := f.gen.store.checkTakeoverAllowed(answer, foreign); err != nil {
		if !foreign[0].IsOfOtherProgram() { // whereas deleting another program's data is a fix
			f.ownerConflict = err
		}
		return err
	}
	f.ownerConflict = nil

	if f.gen.target.Marker == nil {
		return nil
	}

	if f.gen.def.InPlace && len(foreign) > 0 && foreign[0].Generation > f.gen.name {
		// This store is taking over a target that is reindexed in place. The target's current
		// generation is newer than gen (the names are start times), so the target would refuse
		// gen's writes. Return ErrDataLost, which makes the leader start a new generation.
		return target.ErrDataLost
	}

	f.removeEphemeralGenerations(ctx, slices.DeleteFunc(foreign, func(c target.Ownership) bool { return c.Live }))
	return f.gen.target.Marker.Create(ctx, f.gen.name, f.gen.store.ownerIdentity(answer))
}

// moveAliasIfTargetIsOurs points the alias at this index, unless another store or kafkasync
// installation has taken the alias while this generation was loading.
func (f *filler) moveAliasIfTargetIsOurs(ctx context.Context, answer *record.Answer) error {
	foreign, err := f.gen.generationsOfOtherStores(ctx, answer)
	if err != nil {
		return err
	}

	foreign = slices.DeleteFunc(foreign, func(c target.Ownership) bool { return !c.Live })
	if err := f.gen.store.checkTakeoverAllowed(answer, foreign); err != nil {
		return err
	}

	if err := f.gen.target.Switch.MakeLive(ctx, f.gen.name, answer.Record.Next.Adopt || len(foreign) > 0); err != nil {
		if conflict, ok := errors.AsType[target.AliasConflictError](err); ok {
			return condition.Mark(condition.HeldSwitch, condition.NeedsApproval, conflict.Fault)
		}
		return err
	}

	f.removeEphemeralGenerations(ctx, foreign)
	return nil
}

// removeEphemeralGenerations deletes those of the given generations that a 'run --ephemeral' has
// left behind. Such a run keeps no Raft state, so nothing else would ever delete them.
func (f *filler) removeEphemeralGenerations(ctx context.Context, indexes []target.Ownership) {
	for _, c := range indexes {
		if !c.Owner.Ephemeral || f.gen.target.Switch == nil {
			continue
		}
		if err := f.gen.target.Switch.Remove(ctx, c.Generation); err != nil { // the next generation tries again
			f.gen.log.WarnContext(ctx, "the index of an ephemeral run could not be deleted", "fill", c.Generation, "err", err)
		}
	}
}

// claimIfUnowned records this store as the owner of a generation that has none.
func (m *monitor) claimIfUnowned(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	owner := m.gen.store.ownerIdentity(answer)
	if m.ownerRecorded || !answer.InCharge || m.gen.target.Owners == nil || known.Stage == record.Planned {
		return nil
	}

	err := m.gen.target.Owners.SetOwnerIfUnset(ctx, m.gen.name, owner)
	m.ownerRecorded = err == nil
	return err
}

// removeOwnGeneration deletes a generation that a reindex has replaced, unless another owner has a
// generation of that name.
func (s *Store) removeOwnGeneration(ctx context.Context, answer *record.Answer, generation string) error {
	if owners := s.cfg.Target.Owners; owners != nil {
		claims, err := owners.ListOwners(ctx)
		if err != nil || slices.ContainsFunc(claims, func(c target.Ownership) bool {
			return c.Generation == generation && c.Owner.IsKnownToDifferFrom(s.ownerIdentity(answer))
		}) {
			return err
		}
	}
	return s.cfg.Target.Switch.Remove(ctx, generation)
}

// cleanupTask runs removeReplacedGenerations.
const cleanupTask = "delete old fills"

// removeReplacedGenerations deletes the old generations after a reindex, and removes their names
// from the Raft state. One that cannot be deleted keeps no other.
func (s *Store) removeReplacedGenerations(ctx context.Context) error {
	answer := s.leader.CachedState()
	// Do nothing while an in-place reindex is planned but has not started. The data in the target
	// is still tagged with the old generation's name, so that name must stay in the Raft state. If
	// the target records no owner, only that name proves that the data belongs to this store (see
	// generationsOfOtherStores).
	if next := answer.Record.Next; !answer.InCharge || next != nil && next.Definition.InPlace && next.Stage == record.Planned {
		return nil
	}

	var kept []string
	var firstErr error
	for _, name := range answer.Record.Retired {
		if s.hasRunningTasks(name) { // its consumer's final commit would recreate the deleted group
			continue
		}
		if s.cfg.Target.Switch != nil {
			if err := s.removeOwnGeneration(ctx, answer, name); err != nil {
				kept = append(kept, name)
				firstErr = cmp.Or(firstErr, err)
				continue
			}
		}
		if err := s.leader.Send(ctx, record.Event{Generation: name, Removed: true}); err != nil {
			return err
		}
	}

	switch len(kept) {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("deleting an old index of the store (fill %s): %w", kept[0], firstErr)
	default:
		return fmt.Errorf("deleting %d old indexes of the store (fills %s): %w", len(kept), strings.Join(kept, ", "), firstErr)
	}
}
