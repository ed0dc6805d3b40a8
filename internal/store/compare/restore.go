package compare

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// restoreMissing is the pass that repairs damage. It reads only the table's keys, and loads only
// the documents that the target lacks.
func (p *pass) restoreMissing(ctx context.Context) error {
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
func (p *pass) collectMissing(ctx context.Context, keys []string, next string) error {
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

// restoreSuspects restores the missing documents with as many writers as a load has. After an
// error, the suspects that are left are those of the failed requests.
func (p *pass) restoreSuspects(ctx context.Context, version int64) (failure error) {
	chunks := slices.Collect(slices.Chunk(slices.Sorted(maps.Keys(p.suspects)), write.MaxKeys))

	var mu sync.Mutex // guards chunks, failure and p
	take := func() (ids []string) {
		mu.Lock()
		defer mu.Unlock()

		if len(chunks) > 0 && failure == nil {
			ids, chunks = chunks[0], chunks[1:]
		}
		return ids
	}

	finish := func(ids []string, done record.PassProgress, err error) {
		mu.Lock()
		defer mu.Unlock()

		if err != nil {
			failure = cmp.Or(failure, err)
			return
		}

		p.progress.Checked += done.Checked
		p.progress.Written += done.Written
		for _, id := range ids {
			delete(p.suspects, id)
		}
	}

	var writers sync.WaitGroup
	for range write.MaxWriters {
		writers.Go(func() {
			for ids := take(); ids != nil; ids = take() {
				done, err := p.restore(ctx, target.NewDocuments(ids, version))
				finish(ids, done, err)
			}
		})
	}

	writers.Wait()
	return failure
}

// restore writes those of the missing documents that the query returns. It deletes nothing.
func (p *pass) restore(ctx context.Context, docs []target.Document) (done record.PassProgress, err error) {
	err = p.runThrottledQuery(ctx, func(ctx context.Context) (int, error) {
		return len(docs), p.cfg.Loader.Load(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
			loaded = slicesx.Filter(loaded, func(d target.Document) bool {
				return d.Body != nil || rejected[d.ID] != nil
			})
			written, err := p.writeRepairs(ctx, loaded, rejected)

			done.Checked += int64(len(loaded))
			done.Written += written
			return err
		})
	})
	return done, err
}
