package raftstore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// maxConcurrentStarts is how many backfills are stored concurrently. Raft commits concurrent
// entries in one batch, so thousands take only a second or two.
const maxConcurrentStarts = 64

// Started is a backfill that a command has stored.
type Started struct {
	backfill.Backfill

	StartsOver bool // it has replaced an unfinished backfill of the same rows, and has its ID
}

// StartBackfills stores a requested backfill for each of the tables. It continues if ctx is
// canceled, so that a client that disconnects does not leave only some of them started.
func (repo *Repository) StartBackfills(ctx context.Context, tables []string, o api.StartBackfill) ([]Started, error) {
	approved := map[string][]source.Gap{}
	if !o.Guarded {
		for _, g := range repo.View().Gaps {
			approved[g.Table] = append(approved[g.Table], g)
		}
	}

	return repo.startEach(ctx, tables, approved, backfill.Backfill{
		Kind:  backfill.KindOfOrder(o.Where, o.IDs, o.For),
		Where: o.Where,
		IDs:   slicesx.Distinct(o.IDs),
		For:   o.For,
		Rate:  o.Rate,
	})
}

// ApproveLosses resends tables whose sweep is withheld. The delete guard withholds the new sweep
// too, if its table has had another gap.
func (repo *Repository) ApproveLosses(ctx context.Context, losses []backfill.Loss) ([]Started, error) {
	approved := map[string][]source.Gap{}
	for _, loss := range losses {
		approved[loss.Table] = loss.Gaps
	}
	return repo.startEach(ctx, slices.Sorted(maps.Keys(approved)), approved, backfill.Backfill{Kind: backfill.Resend})
}

// StartRebuild is StartBackfills for the automatic rebuild of a consumer group.
func (repo *Repository) StartRebuild(ctx context.Context, kind backfill.Kind, group string, tables []string) error {
	_, err := repo.startEach(ctx, tables, nil, backfill.Backfill{Kind: kind, For: group})
	return err
}

// startEach stores the template for each table. approved holds the Backfill.Approves of a Resend.
func (repo *Repository) startEach(
	ctx context.Context, tables []string, approved map[string][]source.Gap, template backfill.Backfill,
) ([]Started, error) {
	template.State = backfill.Running

	ctx, cancel := context.WithTimeoutCause(context.WithoutCancel(ctx), cluster.CommandTimeout, cluster.ErrTimeout)
	defer cancel()

	// Otherwise two equal commands would each find no backfill to replace.
	repo.starting.Lock()
	defer repo.starting.Unlock()
	repeated := repo.repeatedBy(&template)

	started := make([]Started, len(tables))
	errs := make([]error, len(tables))
	free := make(chan struct{}, maxConcurrentStarts)
	var storing sync.WaitGroup
	for i, table := range tables {
		free <- struct{}{}
		storing.Go(func() {
			defer func() { <-free }()
			bf := template
			bf.Table = table
			if bf.Kind == backfill.Resend {
				bf.Approves = append([]source.Gap{}, approved[table]...)
			}
			started[i], errs[i] = repo.startOrReplace(ctx, bf, repeated[table])
		})
	}
	storing.Wait()

	failed := slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	switch {
	case len(failed) == 0:
		return started, nil
	case len(failed) == len(tables):
		return nil, cluster.RefusalIfNoLeader(failed[0])
	default:
		return nil, fmt.Errorf("%d of %d backfills could not be started (the others are running): %w", len(failed), len(tables), failed[0])
	}
}

// repeatedBy returns, by table, the ID of the unfinished backfill that an operator's order repeats.
func (repo *Repository) repeatedBy(order *backfill.Backfill) map[string]uint64 {
	ids := map[string]uint64{}
	if order.Kind.Why() != backfill.WhyOrder {
		return ids
	}

	all := repo.View().Backfills
	for i := range all {
		b := &all[i]
		isAlike := b.Kind == order.Kind || b.Kind == backfill.AutoRebuild && order.Kind == backfill.Rebuild
		hasSameRows := b.Where == order.Where && slices.Equal(b.IDs, order.IDs) && b.Tenants == nil

		if isAlike && hasSameRows && b.For == order.For && b.IsUnfinished() {
			ids[b.Table] = b.ID
		}
	}
	return ids
}

// startOrReplace stores bf in place of the backfill with an ID, if that is still unfinished. To let
// the earlier one continue would not do: the operator may have changed rows that it has passed.
func (repo *Repository) startOrReplace(ctx context.Context, bf backfill.Backfill, id uint64) (Started, error) {
	for {
		next := bf
		earlier, found := repo.Find(id)
		startsOver := found && earlier.IsUnfinished()
		if startsOver {
			next.ID, next.Revision = earlier.ID, earlier.Revision
			next.Kind = earlier.Kind
			next.Withheld = earlier.Withheld
		}

		stored, err := repo.Save(ctx, next, nil)
		if !errors.Is(err, backfill.ErrChanged) || !startsOver { // the earlier one saves its progress every second
			return Started{stored, startsOver}, err
		}
	}
}

// StartFor stores a backfill of a whole table for one consumer group. tenants may be nil. Like
// StartBackfills, it continues if ctx is canceled.
func (repo *Repository) StartFor(
	ctx context.Context, kind backfill.Kind, group, table string, tenants *source.Tenants,
) (backfill.Backfill, error) {
	ctx, cancel := context.WithTimeoutCause(context.WithoutCancel(ctx), cluster.CommandTimeout, cluster.ErrTimeout)
	defer cancel()

	bf := backfill.Backfill{Kind: kind, Table: table, Tenants: tenants, For: group, State: backfill.Running}
	started, err := repo.Save(ctx, bf, nil)
	return started, cluster.RefusalIfNoLeader(err)
}
