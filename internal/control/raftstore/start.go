package raftstore

import (
	"context"
	"fmt"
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

// StartBackfills stores a requested backfill for each of the tables. It continues if ctx is
// canceled, so that a client that disconnects does not leave only some of them started.
func (repo *Repository) StartBackfills(ctx context.Context, tables []string, o api.StartBackfill) ([]backfill.Backfill, error) {
	return repo.startEach(ctx, tables, backfill.Backfill{
		Kind:  backfill.KindOfOrder(o.Where, o.IDs, o.For),
		Where: o.Where,
		IDs:   slicesx.Distinct(o.IDs),
		For:   o.For,
		Rate:  o.Rate,
	})
}

// StartRebuild is StartBackfills for the automatic rebuild of a consumer group.
func (repo *Repository) StartRebuild(ctx context.Context, kind backfill.Kind, group string, tables []string) error {
	_, err := repo.startEach(ctx, tables, backfill.Backfill{Kind: kind, For: group})
	return err
}

func (repo *Repository) startEach(ctx context.Context, tables []string, template backfill.Backfill) ([]backfill.Backfill, error) {
	template.State = backfill.Running

	ctx, cancel := context.WithTimeoutCause(context.WithoutCancel(ctx), cluster.CommandTimeout, cluster.ErrTimeout)
	defer cancel()

	gaps := map[string][]source.Gap{}
	for _, g := range repo.View().Gaps {
		gaps[g.Table] = append(gaps[g.Table], g)
	}

	started := make([]backfill.Backfill, len(tables))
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
				bf.Approves = append([]source.Gap{}, gaps[table]...)
			}
			started[i], errs[i] = repo.Save(ctx, bf, nil)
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
