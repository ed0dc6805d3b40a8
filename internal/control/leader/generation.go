package leader

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// storeCoordinator starts and monitors the backfills of one store. The leader creates one each time
// it handles a status report from the process in charge of the store (see record.Answer.InCharge).
type storeCoordinator struct {
	*Leader

	name     string
	known    *record.Record // updateGenerationState keeps it up to date
	report   *record.Report
	pipeline *supervisor.Pipeline
}

// advanceBackfills cancels the store's obsolete backfills, and starts or checks those that load or
// repair a generation. It runs every step, and returns the conditions of those that fail.
func (c *storeCoordinator) advanceBackfills(ctx context.Context) condition.Set {
	found := condition.Of("", c.cancelBackfills(ctx, c.name, c.known.Retired, c.pipeline))

	for _, gen := range c.known.ActiveGenerations() {
		if gen.Definition.Pipeline == c.pipeline.Name {
			found = found.With(condition.Of(gen.Name, c.resendIfTooManyRejections(ctx, gen))...)
			found = found.With(condition.Of(gen.Name, c.advanceGenerationLoad(ctx, c.known.Generation(gen.Name)))...)
		}
	}

	if gen := c.known.Live; gen != nil {
		found = found.With(condition.Of(gen.Name, c.reconcileWriteOnlyTarget(ctx))...)
	}
	return found
}

// updateGenerationState changes the Raft state of one generation.
func (c *storeCoordinator) updateGenerationState(
	ctx context.Context, generation string, edit func(*record.Record, *record.Generation),
) error {
	changed, err := c.stores.UpdateLocked(ctx, c.name, func(stored *record.Record) {
		if gen := stored.Generation(generation); gen != nil {
			edit(stored, gen)
		}
	})
	if err == nil {
		*c.known = changed
	}
	return err
}

// advanceGenerationLoad starts the backfill that loads a generation, or checks whether that
// backfill has finished. It acts on the generation being built. It also acts on the live generation
// after a restart of the embedded Kafka broker, because the restart loses all unread messages.
func (c *storeCoordinator) advanceGenerationLoad(ctx context.Context, gen *record.Generation) error {
	switch {
	case gen != c.known.Next && !gen.Resending:
	case gen.Stage == record.Created && !c.mustWaitForTableCapture(c.name, gen, c.pipeline):
		return c.resetOffsetsAndStartBackfill(ctx, gen)
	case gen.Stage == record.Backfilling:
		return c.checkBackfillCompletion(ctx, gen)
	}
	return nil
}

const (
	// stepTimeout bounds the Kafka calls that the leader makes while it handles a status report,
	// because the store process is waiting for the response.
	stepTimeout = 5 * time.Second
	// maxStarting is how many initial loads or reindexes may set their consumer group's offsets
	// concurrently. If hundreds did so at once, all would time out.
	maxStarting = 16
)

// resetOffsetsAndStartBackfill sets the offsets of the consumer group that loads a generation, and
// then starts the backfill. In the opposite order, the group would skip the messages published in
// between.
func (c *storeCoordinator) resetOffsetsAndStartBackfill(ctx context.Context, gen *record.Generation) error {
	m := c.pipeline
	table := gen.Definition.Table
	view := m.Backfills.View()
	if tenants := gen.Definition.Tenants; tenants != nil {
		if len(view.CapturedTenants(tenants, table)) == 0 {
			return new(kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  fmt.Sprintf("pipeline %s does not publish %s of any tenant", m.Name, table),
			}).WithFix(step.Command("kafkasync check"))
		}
	} else if !slices.Contains(cluster.TableNames(view.Covered), table) {
		what := fmt.Sprintf("pipeline %s does not publish %s", m.Name, table)
		return cluster.UncapturedTableFault(what, table, view.Covered, m.Source.CaptureProblems())
	}

	select {
	case c.starting <- struct{}{}:
		defer func() { <-c.starting }()
	case <-time.After(record.ReportEvery):
		return nil // the next report tries again
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()

	if gen.Resending {
		return c.recoverGenerationOnNewBroker(ctx, gen)
	}

	group := c.stores.Group(c.name, gen.Name)
	topic := gen.Definition.Topic
	// A new pipeline publishes a snapshot of all rows anyway. If the topic still has that snapshot
	// from its first message on, read the topic from the beginning. Starting a backfill as well
	// would only make the store load each row twice.
	if isInitialSnapshotPending(m, &view, table) && !gen.QueryReadsChildTables() && !snapshotPredatesBrokerRestart(c.known, &view, table) {
		lags, err := c.groups.Reset(ctx, group, topic, consumer.Earliest())
		if err != nil {
			return err
		}
		if !topicHasExpiredMessages(lags) {
			return c.updateGenerationState(ctx, gen.Name, func(_ *record.Record, gen *record.Generation) { gen.Stage = record.Backfilling })
		}
	}

	if _, err := c.groups.Reset(ctx, group, topic, consumer.Latest()); err != nil {
		return err
	}
	// The embedded broker loses its messages in a restart. If a backfill for this generation began
	// before a restart, its first rows are gone, so cancel it and start again.
	if err := c.cancelBackfills(ctx, c.name, []string{gen.Name}, m); err != nil {
		return err
	}
	return c.startFullBackfill(ctx, gen, (*record.Generation).RecordBackfillStarted)
}

// checkBackfillCompletion moves gen to the stage Sent if its backfill has published all rows to
// Kafka. The store may then delete the documents whose rows no longer exist.
func (c *storeCoordinator) checkBackfillCompletion(ctx context.Context, gen *record.Generation) error {
	view := c.pipeline.Backfills.View()
	table, id := gen.Definition.Table, gen.Backfill
	if id == 0 { // the generation relies on the pipeline's initial snapshot, unless that has ended early
		at := slices.IndexFunc(view.Backfills, func(b backfill.Backfill) bool {
			return b.Table == table && slices.ContainsFunc(b.Gaps, func(g source.Gap) bool { return g.Kind == source.GapInitial })
		})
		switch {
		case at < 0 && isInitialSnapshotPending(c.pipeline, &view, table):
			return nil
		case at >= 0 && slices.Contains([]backfill.State{backfill.Running, backfill.Paused, backfill.Done}, view.Backfills[at].State):
			id = view.Backfills[at].ID
		}
	}

	b, err := c.pollBackfill(ctx, gen, id, (*record.Generation).RecordBackfillStarted)
	if b == nil {
		return err
	}
	if ok, err := c.maySweepStaleDocuments(gen, b.Rows); !ok {
		return err
	}

	return c.updateGenerationState(ctx, gen.Name, func(r *record.Record, gen *record.Generation) {
		gen.Stage = record.Sent
		r.Rows = b.Rows
		if scope, ok := b.SkippedScope(); ok {
			gen.RequestPassForSkipped(scope)
		}
		if uncaptured := registry.UncapturedTenants(gen, c.pipeline); len(uncaptured) > 0 {
			gen.RequestPassForSkipped(source.TenantScope{Only: slices.Sorted(maps.Keys(uncaptured))})
		}
	})
}

// maySweepStaleDocuments reports whether the documents that a backfill did not resend may be
// deleted. rows is the number of rows sent. If that is less than half of expectedRows, an operator
// must confirm the deletes.
//
// For an in-place reindex, rows is compared with the target's current document count instead, if
// that is lower. It is lower after a TRUNCATE that the store has already applied.
func (c *storeCoordinator) maySweepStaleDocuments(gen *record.Generation, rows int64) (bool, error) {
	had := c.expectedRows(gen)
	hold := record.HoldSweep
	p, runs := c.report.Generations[gen.Name]
	counted := runs && p.Documents >= 0

	switch {
	case gen.Resending:
		hold = record.HoldResend
	case !gen.Definition.InPlace || gen.Definition.Queue:
		return true, nil
	case counted:
		had = min(had, p.Documents)
	}

	if gen.Adopt || c.cfg.Ephemeral || !hold.Withholds(had, rows) {
		return true, nil
	}
	return false, record.NewDeleteGuardError(condition.HeldSweep, condition.LossOf(had, rows), fmt.Sprintf("%s has shrunk from %s to %s rows",
		gen.Definition.Table, human.WithCommas(had), human.WithCommas(rows)))
}

// expectedRows returns the rows of the store's previous backfill, or the table's row count if logged
// deletes have brought that lower. The pipeline's own guard protects a table that has grown.
func (c *storeCoordinator) expectedRows(gen *record.Generation) int64 {
	out := c.pipeline.Outlet.Load()
	if out == nil || gen.QueryReadsChildTables() { // the count omits their rows
		return c.known.Rows
	}

	if count := out.RowCount(gen.Definition.Table); count.Measured {
		return min(c.known.Rows, count.Rows)
	}
	return c.known.Rows
}

// isInitialSnapshotPending reports whether the pipeline's initial snapshot of a table is still
// incomplete.
func isInitialSnapshotPending(m *supervisor.Pipeline, view *backfill.View, table string) bool {
	return slices.ContainsFunc(view.Gaps, func(g source.Gap) bool {
		return g.Table == table && g.Kind == source.GapInitial && m.Backfills.Mode.ShouldStartBackfillFor(g)
	})
}

// snapshotPredatesBrokerRestart reports whether the pipeline's unfinished snapshot of a table began
// before the embedded broker was restarted. The rows that it sent before the restart are lost.
func snapshotPredatesBrokerRestart(known *record.Record, view *backfill.View, table string) bool {
	return slices.ContainsFunc(view.Backfills, func(b backfill.Backfill) bool {
		return b.Table == table && b.Kind == backfill.Repair && b.Since != 0 && b.State != backfill.Done && b.Began.Before(known.BrokerSince)
	})
}
