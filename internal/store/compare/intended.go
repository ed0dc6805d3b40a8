package compare

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// causeOfDeletes is record.Record.CauseOfDeletes, with the holds that are not reported yet.
func (p *pass) causeOfDeletes() source.PassCause {
	if p.progress.Held > 0 || p.isAbortedOrReassigned() {
		return source.CauseUnknown
	}
	return p.cfg.Leader.CachedState().Record.CauseOfDeletes(&p.stored)
}

// applyIntendedDeletes applies those of the blocked deletes that the application has intended, and
// withholds the others.
//
// A load can see the effect of DDL or a failover before the pipeline has reported it. So the
// decision follows a catch-up, which follows all reads of the database. The documents are not
// loaded again: their versions protect any later change.
func (p *pass) applyIntendedDeletes(ctx context.Context) error {
	if len(p.maybeIntended) == 0 {
		return nil
	}

	ids := slices.Sorted(maps.Keys(p.maybeIntended))
	rowless, err := p.findRowless(ctx, ids)
	if err != nil {
		return err
	}
	cause, err := p.freshCauseOfDeletes(ctx)
	if err != nil {
		return err
	}

	tenants := &p.cfg.state().Tenants
	isIntended := func(d target.Document) bool {
		if cause == source.CauseUnknown || tenants.IsFailing(tenant.Of(d.ID)) {
			return false
		}
		return !rowless[d.ID] || cause == source.CauseRoutineGap
	}

	for chunk := range slices.Chunk(ids, write.MaxKeys) {
		if err := p.deleteOrWithhold(ctx, chunk, isIntended); err != nil {
			return err
		}
	}
	return nil
}

// findRowless returns the set of those documents that have no row in the table.
func (p *pass) findRowless(ctx context.Context, ids []string) (map[string]bool, error) {
	var all []string
	for chunk := range slices.Chunk(ids, write.MaxKeys) {
		err := p.runRecheckQuery(ctx, func(ctx context.Context) (int, error) {
			rowless, err := p.cfg.Loader.KeysWithoutRow(ctx, chunk)
			all = append(all, rowless...)
			return len(chunk) / keysPerRow, err
		})
		if err != nil {
			return nil, err
		}
	}
	return slicesx.Set(all), nil
}

// freshCauseOfDeletes is causeOfDeletes, once the record reflects all that was committed before.
func (p *pass) freshCauseOfDeletes(ctx context.Context) (source.PassCause, error) {
	if p.causeOfDeletes() == source.CauseUnknown { // a catch-up might wait for this very pass
		return source.CauseUnknown, nil
	}

	if err := p.cfg.CatchUp(ctx); err != nil {
		return source.CauseUnknown, fmt.Errorf("catching up before a mass delete: %w", err)
	}
	if _, err := p.cfg.Leader.Poll(ctx); err != nil {
		return source.CauseUnknown, err
	}
	return p.causeOfDeletes(), nil
}

// deleteOrWithhold decides some of p.maybeIntended. It skips those that messages have deleted.
func (p *pass) deleteOrWithhold(ctx context.Context, ids []string, isIntended func(target.Document) bool) error {
	stored, err := readStates(ctx, p.cfg.view(), ids)
	if err != nil {
		return err
	}

	deletes := slicesx.Map(ids, func(id string) target.Document { return p.maybeIntended[id] })
	deletes = slices.DeleteFunc(deletes, func(d target.Document) bool { return !stored[d.ID].exists })

	intended := slicesx.Filter(deletes, isIntended)
	if _, err := p.writeRepairs(ctx, intended, map[string]error{}); err != nil {
		return err
	}
	p.progress.Dropped += int64(len(intended))
	p.guard.documents -= int64(len(intended))

	for _, d := range slicesx.WithoutFunc(deletes, isIntended) {
		p.withhold(&d)
	}
	for _, id := range ids {
		delete(p.maybeIntended, id)
	}
	return nil
}
