package compare

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// recheckAndRepairMismatches reloads the documents that seemed to differ, and writes those that
// still differ.
func (p *reconciliation) recheckAndRepairMismatches(ctx context.Context) (err error) {
	var found drift
	if p.policy().Routine && len(p.suspects) > 0 {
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
	if err := p.recordDrift(ctx, found); err != nil {
		return err
	}
	if p.progress.Deleted > deleted { // save now, so that the delete count survives a restart
		p.savedAt = time.Time{}
	}
	p.repairedAt = time.Now()
	return nil
}

func (p *reconciliation) repairMismatches(ctx context.Context) error {
	version, err := p.cfg.Backlog.ReserveVersion(ctx)
	if err != nil {
		return err
	}
	if err := p.recountDocumentsInTarget(ctx); err != nil {
		return err
	}
	if err := p.recountDocumentsOnPrimary(ctx); err != nil {
		return err
	}
	if err := p.guardTenants(ctx); err != nil {
		return err
	}
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(p.suspects)), write.MaxKeys) {
		if err := p.runRecheckQuery(ctx, func(ctx context.Context) (int, error) {
			return len(ids), p.repair(ctx, target.NewDocuments(ids, version))
		}); err != nil {
			return err
		}
		for _, id := range ids {
			delete(p.suspects, id)
		}
	}
	return nil
}

// recountDocumentsInTarget updates p.targetCount, from which the delete guard estimates the
// number of deletes. An old count would include documents deleted since, as by a truncate, and
// could trip the limit needlessly.
func (p *reconciliation) recountDocumentsInTarget(ctx context.Context) error {
	defer p.recordTimeSpentOnTarget(time.Now(), 0)
	if err := p.cfg.view().Refresh(ctx); err != nil {
		return err
	}
	count, err := p.cfg.Target.Reader.Count(ctx, p.cfg.Generation)
	if err == nil {
		p.targetCount = count
	}
	return err
}

// repair loads the documents a second time, and writes those that still differ from the target. A
// document may also differ from its first load, in the table scan. Then either its row has changed
// or the query is nondeterministic. repairChangingDocuments tells the two cases apart with a third
// load.
func (p *reconciliation) repair(ctx context.Context, docs []target.Document) error {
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
				if size += len(d.Body); size > write.MaxBytes && len(changed) > 0 {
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
// ReconciliationRun.Rewrite is set.
func (p *reconciliation) repairChangingDocuments(ctx context.Context, changed []target.Document) error {
	bodies, stored := make(map[string][]byte, len(changed)), make(map[string]documentState, len(changed))
	for i := range changed {
		d := &changed[i]
		bodies[d.ID], stored[d.ID], d.Body = d.Body, documentState{exists: true}, nil
	}
	return p.cfg.Loader.Load(ctx, changed, func(loaded []target.Document, rejected map[string]error) error {
		loaded = slices.DeleteFunc(slices.Clone(loaded), func(d target.Document) bool {
			if want := stateOfLoadedDocument(&d, rejected); want == p.suspects[d.ID].want || !want.exists || rejected[d.ID] != nil {
				return false
			}
			if p.progress.Unstable++; p.progress.UnstableField == "" {
				p.progress.UnstableField = cmp.Or(differingFields(bodies[d.ID], d.Body)...)
			}
			return !p.stored.Rewrite
		})
		return p.writeWithinDeleteLimit(ctx, loaded, rejected, stored)
	})
}

// writeWithinDeleteLimit writes repaired documents to the target. If their deletes would
// exceed the delete guard, it skips the deletes and counts them in progress.Held.
func (p *reconciliation) writeWithinDeleteLimit(ctx context.Context, docs []target.Document, rejected map[string]error, stored map[string]documentState) error {
	isDelete := func(d target.Document) bool { return d.Body == nil && rejected[d.ID] == nil }
	docs = p.withhold(docs, func(d target.Document) bool { return isDelete(d) && p.tenants.isWithheld(&d) })

	var deletes, drops, inserts int64
	for _, d := range docs {
		switch {
		case isDelete(d) && p.isDrop(d.ID):
			drops++
		case isDelete(d):
			deletes++
		case !stored[d.ID].exists:
			inserts++
		}
	}
	if deletes > 0 && !p.passesDeleteGuard(deletes, inserts) {
		docs, deletes = p.withhold(docs, func(d target.Document) bool { return isDelete(d) && !p.isDrop(d.ID) }), 0
	}

	if err := p.cfg.Writer.WriteLoaded(ctx, docs, rejected); err != nil {
		if errors.Is(err, write.ErrSlowTarget) { // docs are not the loader's, so the whole repair is retried
			return write.ErrSlowTarget
		}
		return err
	}
	for _, d := range docs {
		if d.Body != nil && rejected[d.ID] == nil {
			p.progress.Written++
		}
	}

	p.progress.Deleted += deletes
	p.progress.Dropped += drops
	p.guard.Deleted += deletes
	p.targetCount += inserts - deletes - drops
	return nil
}

// withhold removes the deletes that a guard blocks from docs, and counts them.
func (p *reconciliation) withhold(docs []target.Document, isBlocked func(target.Document) bool) []target.Document {
	return slices.DeleteFunc(docs, func(d target.Document) bool {
		if !isBlocked(d) {
			return false
		}

		p.progress.Held++
		if len(p.blockedDeletes) < maxSuspects {
			p.blockedDeletes[d.ID] = true
		}
		return true
	})
}

// passesDeleteGuard reports whether the deletes stay within the delete guard.
// Once the table scan is complete, the number of documents without a row is known, and the limit is
// checked against that total instead of this batch. If the table was emptied by mistake, even the
// first batch is therefore refused.
func (p *reconciliation) passesDeleteGuard(deletes, inserts int64) bool {
	if p.cfg.Leader.CachedState().Ephemeral {
		return true
	}
	if p.tableScanned && p.cfg.Loader.Tenants() != nil {
		deletes = max(deletes, p.orphansOfTenants())
	} else if p.tableScanned {
		return p.guard.AllowsDeleting(max(deletes, p.targetCount-p.progress.Checked), p.progress.Checked)
	}
	return p.guard.AllowsDeleting(deletes, p.targetCount+inserts-deletes)
}
