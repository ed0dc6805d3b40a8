package compare

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// recheckAndRepairMismatches settles the suspects, as the policy says.
func (p *pass) recheckAndRepairMismatches(ctx context.Context) (err error) {
	policy := p.policy()
	if policy.Verifies {
		if err := p.countDifferences(ctx); err != nil {
			return err
		}
	}
	if policy.ReadOnly {
		clear(p.suspects)
	}
	if policy.Verifies || p.supersedes != 0 {
		maps.Copy(p.outcomes, p.suspects)
	}

	var found drift
	if policy.Routine && len(p.suspects) > 0 {
		if found, err = p.confirmDrift(ctx); err != nil {
			return err
		}
	}

	deleted := p.progress.Deleted
	if len(p.suspects) > 0 {
		if err := p.repairMismatches(ctx); err != nil {
			return err
		}
	}
	if err := p.applyIntendedDeletes(ctx); err != nil {
		return err
	}
	if err := p.removeOldCopies(ctx); err != nil {
		return err
	}

	if err := p.checkOutcomes(ctx); err != nil {
		return err
	}
	if err := p.recordDrift(ctx, found); err != nil {
		return err
	}

	if p.progress.Deleted > deleted { // save now, so that the delete count survives a restart
		p.savedAt = time.Time{}
	}
	p.repairedAt = time.Now()
	return nil
}

// supersededBy returns the ID of a verification whose differences are gone if a pass leaves none, or
// 0. This process must see every document of that pass.
func supersededBy(pass *record.Pass, v *record.Verification) int {
	if v.Unrepaired() <= 0 || pass.ScanPosition != (record.ScanPosition{}) || pass.Only != nil || pass.OnlyMissing {
		return 0
	}
	return v.ID
}

// checkOutcomes compares the documents again, because a repair can be withheld or have no effect. If
// both its row and the document have changed meanwhile, a document is merely busy.
func (p *pass) checkOutcomes(ctx context.Context) error {
	now, err := p.compareAgain(ctx, p.outcomes)
	if err != nil {
		return err
	}

	for id, one := range now {
		before := p.outcomes[id]
		isBusy := one.got != before.got && one.want != before.want

		switch isRepaired := one.want == one.got; {
		case isRepaired && p.verification != nil:
			p.verification.saved.Repaired++
		case !isRepaired && !isBusy:
			p.supersedes = 0
		}
	}
	clear(p.outcomes)
	return nil
}

func (p *pass) repairMismatches(ctx context.Context) error {
	version, err := p.cfg.Backlog.ReserveVersion(ctx)
	if err != nil {
		return err
	}

	if p.stored.OnlyMissing {
		return p.restoreSuspects(ctx, version)
	}

	p.guard.isCounted = false
	p.guard.isProbed = false
	if err := p.guardTenants(ctx, p.unwantedSuspects()); err != nil {
		return err
	}

	for ids := range slices.Chunk(slices.Sorted(maps.Keys(p.suspects)), write.MaxKeys) {
		if err := p.repairChunk(ctx, ids, version); err != nil {
			return err
		}
		for _, id := range ids {
			delete(p.suspects, id)
		}
	}
	return nil
}

// unwantedSuspects returns the suspects that the query does not return.
func (p *pass) unwantedSuspects() []string {
	return slicesx.Filter(slices.Collect(maps.Keys(p.suspects)), func(id string) bool { return !p.suspects[id].want.exists })
}

// removeOldCopies deletes the documents whose new content was refused, within the delete guards.
// They need no second load, because each delete has the version of the refused write.
func (p *pass) removeOldCopies(ctx context.Context) error {
	if len(p.oldCopies) == 0 {
		return nil
	}

	// An operator's repair approves only the deletes that the status has shown. Otherwise it would let
	// a broken mapping empty the target.
	if p.policy().Approved && p.cfg.state().Passes.DeletesAwaitingApproval() == 0 {
		err := p.cfg.Leader.Send(ctx, record.Event{Generation: p.cfg.Generation, RequestPassFor: record.PassForOldCopies})
		if err == nil {
			clear(p.oldCopies)
		}
		return err
	}

	ids := slices.Sorted(maps.Keys(p.oldCopies))
	if err := p.guardTenantsOfOldCopies(ctx, ids); err != nil {
		return err
	}

	err := retryAfterCounts(ctx, func() error {
		deletes := slicesx.Map(ids, func(id string) target.Document { return p.oldCopies[id] })
		return p.writeWithinDeleteLimit(ctx, deletes, map[string]error{}, nil)
	})
	if err == nil {
		clear(p.oldCopies)
	}
	return err
}

// repairChunk repairs some of the suspects. If the delete guard needs a count, it loads them again
// afterwards, because a count can take longer than a loaded document may wait.
func (p *pass) repairChunk(ctx context.Context, ids []string, version int64) error {
	return retryAfterCounts(ctx, func() error {
		return p.runRecheckQuery(ctx, func(ctx context.Context) (int, error) {
			return len(ids), p.repair(ctx, target.NewDocuments(ids, version))
		})
	})
}

// retryAfterCounts calls repair until the delete guard has all the counts that it needs.
func retryAfterCounts(ctx context.Context, repair func() error) error {
	for {
		err := repair()

		needed, ok := errors.AsType[countNeededError](err)
		if !ok {
			return err
		}
		if err := needed.count(ctx); err != nil {
			return err
		}
	}
}

// repair loads the documents a second time, and writes those that still differ from the target. A
// document may also differ from its first load, in the table scan. Then either its row has changed
// or the query is nondeterministic. repairChangingDocuments tells the two cases apart with a third
// load.
func (p *pass) repair(ctx context.Context, docs []target.Document) error {
	var changed []target.Document // their bodies are kept only up to write.MaxBytes
	size := 0
	err := p.cfg.Loader.Load(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
		stored, err := readStates(ctx, p.cfg.view(), target.IDs(loaded))
		if err != nil {
			return err
		}

		var differing []target.Document
		for _, d := range loaded {
			switch want := stateOfLoadedDocument(&d, rejected); {
			case want == stored[d.ID]: // a message has updated it meanwhile
			case want == p.suspects[d.ID].want || !want.exists || !stored[d.ID].exists || rejected[d.ID] != nil:
				differing = append(differing, d)
			default:
				p.suspects[d.ID] = comparison{want: want}
				size += len(d.Body)
				if size > write.MaxBytes && len(changed) > 0 {
					d.Body = nil
				}
				changed = append(changed, d)
			}
		}
		return p.writeWithinDeleteLimit(ctx, differing, rejected, stored)
	})
	if err != nil {
		return err
	}

	return p.repairChangingDocuments(ctx, changed)
}

// repairChangingDocuments loads documents a third time and writes them. changed holds the documents
// that differed between their first two loads, in the table scan and in repair. If a document
// differs yet again, it is nondeterministic, as with now(). Such a document is written only if
// Pass.Rewrite is set.
func (p *pass) repairChangingDocuments(ctx context.Context, changed []target.Document) error {
	bodies := make(map[string][]byte, len(changed))
	stored := make(map[string]documentState, len(changed))
	for i := range changed {
		d := &changed[i]
		bodies[d.ID] = d.Body
		stored[d.ID] = documentState{exists: true}
		d.Body = nil
	}

	return p.cfg.Loader.Load(ctx, changed, func(loaded []target.Document, rejected map[string]error) error {
		loaded = slicesx.WithoutFunc(loaded, func(d target.Document) bool {
			if want := stateOfLoadedDocument(&d, rejected); want == p.suspects[d.ID].want || !want.exists || rejected[d.ID] != nil {
				return false
			}

			p.progress.Unstable++
			if p.progress.UnstableField == "" {
				p.progress.UnstableField = cmp.Or(differingFields(bodies[d.ID], d.Body)...)
			}
			return !p.stored.Rewrite
		})
		return p.writeWithinDeleteLimit(ctx, loaded, rejected, stored)
	})
}

// writeRepairs writes loaded documents, and returns how many of them the target has now.
func (p *pass) writeRepairs(ctx context.Context, docs []target.Document, rejected map[string]error) (written int64, _ error) {
	err := p.cfg.Writer.WriteRepairs(ctx, docs, rejected)
	if errors.Is(err, write.ErrSlowTarget) { // docs are not the loader's, so the whole repair is retried
		return 0, write.ErrSlowTarget
	}
	if err != nil {
		return 0, err
	}

	for _, d := range docs {
		if d.Body != nil && rejected[d.ID] == nil {
			written++
		}
	}
	return written, nil
}
