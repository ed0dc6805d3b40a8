package drop

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// A group that has lost messages may have lost a truncate. Its rebuild has a backfill of the kind
// Truncate for each such table, so that it ends, fails and is canceled like the others.

// repeatForRebuilds serves some of those backfills.
func (t *Truncater) repeatForRebuilds(ctx context.Context, run *pipeline.DropRun) error {
	var waiting []backfill.Backfill
	all := t.cfg.Backfills.View().Backfills
	for i := 0; i < len(all) && len(waiting) < maxPerPoll; i++ {
		if all[i].Kind == backfill.Truncate && all[i].State == backfill.Running {
			waiting = append(waiting, all[i])
		}
	}

	var errs []error
	for _, ofGroup := range slicesx.GroupBy(waiting, func(b *backfill.Backfill) (string, bool) { return b.For, true }) {
		errs = append(errs, t.repeatForGroup(ctx, run, ofGroup))
	}
	return errors.Join(errs...)
}

// repeatForGroup also ends the backfills that must send nothing, as when a table has taken the
// name. That table is resent to all groups.
func (t *Truncater) repeatForGroup(ctx context.Context, run *pipeline.DropRun, backfills []*backfill.Backfill) error {
	began := time.Now()
	wanted := slicesx.Set(slicesx.Map(backfills, func(b *backfill.Backfill) string { return b.Table }))

	due := map[string]source.Coverage{}
	for _, c := range run.CapturedTables() {
		if wanted[c.Table] && c.Drop().State == source.DropSent && t.sendsTruncates(c.Table) {
			due[c.Table] = c.WithDropState(source.DropApproved) // the first truncate has settled the doubts
		}
	}

	outcomes := replacements{}
	errs := []error{t.truncate(ctx, run, slices.Collect(maps.Values(due)), backfills[0].For, outcomes)}

	for _, b := range backfills {
		c, isDue := due[b.Table]
		if _, isDecided := outcomes[c]; isDue && !isDecided {
			continue
		}

		b.State = backfill.Done
		b.Began = began
		b.Ended = time.Now()
		_, err := t.cfg.Backfills.Save(ctx, *b, nil)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
