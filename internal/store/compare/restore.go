package compare

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// restoreMissing is the pass that repairs damage. It reads only the table's keys, and loads only
// the documents that the target lacks.
func (p *reconciliation) restoreMissing(ctx context.Context) error {
	if !p.at.Walked {
		if err := p.refreshTarget(ctx); err != nil {
			return err
		}

		collect := func(keys []string, next string) error { return p.collectMissing(ctx, keys, next) }
		if err := forEachPage(ctx, p.at.Cursor, p.readKeys, collect); err != nil {
			return err
		}
	}
	return p.recheckAndRepairMismatches(ctx)
}

// collectMissing collects the keys of a page that have no document in the target.
func (p *reconciliation) collectMissing(ctx context.Context, keys []string, next string) error {
	if err := p.repairAndSaveIfDue(ctx); err != nil {
		return err
	}

	began := time.Now()
	missing, err := p.cfg.view().Missing(ctx, keys)
	p.recordTimeSpentOnTarget(began, len(keys))
	if err != nil {
		return err
	}

	listed := p.cfg.state().Rejections() // retryRejectedDocuments handles these
	for _, id := range missing {
		if _, isRejected := listed[id]; !isRejected {
			p.suspects[id] = comparison{want: documentState{exists: true}}
		}
	}

	p.progress.Checked += int64(len(keys) - len(missing))
	p.at.Cursor = next
	p.at.Walked = next == ""
	return nil
}

// restore writes those of the missing documents that the query returns. It deletes nothing.
func (p *reconciliation) restore(ctx context.Context, docs []target.Document) error {
	return p.cfg.Loader.Load(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
		loaded = slices.DeleteFunc(slices.Clone(loaded), func(d target.Document) bool { return d.Body == nil && rejected[d.ID] == nil })
		if err := p.writeRepairs(ctx, loaded, rejected); err != nil {
			return err
		}

		p.progress.Checked += int64(len(loaded))
		return nil
	})
}
