package leader

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// storeCoordinator starts and monitors the backfills of one store. The leader creates one each time
// it handles a status report from the process in charge of the store (see record.Answer.InCharge).
type storeCoordinator struct {
	*Leader

	name     string
	known    *record.Record // updateGeneration keeps it up to date
	report   *record.Report
	pipeline *supervisor.Pipeline
}

// runSteps runs all steps, and returns the first error. A failing step does not block the next
// step.
func (d *storeCoordinator) runSteps(ctx context.Context) error {
	err := d.cancelBackfills(ctx, d.name, d.known.Retired, d.pipeline)
	for _, f := range d.known.Generations() {
		if f.Definition.Pipeline == d.pipeline.Name {
			err = cmp.Or(err, d.resendAfterMassRejection(ctx, f), d.advanceIndexLoadStage(ctx, d.known.Generation(f.Name)))
		}
	}
	return cmp.Or(err, d.reconcileByResending(ctx))
}

// updateGeneration changes the Raft state of one index generation.
func (d *storeCoordinator) updateGeneration(ctx context.Context, generation string, edit func(*record.Record, *record.Generation)) error {
	changed, err := d.updateRecord(ctx, d.name, func(stored *record.Record) {
		if f := stored.Generation(generation); f != nil {
			edit(stored, f)
		}
	})
	if err == nil {
		*d.known = changed
	}
	return err
}

// advanceIndexLoadStage takes the next step for an index that needs all rows: a new index, or the
// live index after a broker restart. In the stage Created it starts the backfill. In the stage
// Backfilling it checks whether the backfill has finished.
func (d *storeCoordinator) advanceIndexLoadStage(ctx context.Context, f *record.Generation) error {
	switch {
	case f != d.known.Next && !f.Resending:
	case f.Stage == record.Created && !d.mustWaitForTableTracking(d.name, f, d.report, d.pipeline):
		return d.resetOffsetsAndStartBackfill(ctx, f)
	case f.Stage == record.Backfilling:
		return d.finishBackfill(ctx, f)
	}
	return nil
}

const (
	// stepTimeout bounds the Kafka calls that the leader makes while it handles a status report,
	// because the store process is waiting for the response.
	stepTimeout = 5 * time.Second
	// maxStarting is how many initial loads or reindexes set their consumer group's offsets at
	// once. Hundreds would all time out.
	maxStarting = 16
)

// resetOffsetsAndStartBackfill sets the offsets of the consumer group that loads an index, and then
// starts the backfill. In the opposite order, the group would skip the messages published in
// between.
func (d *storeCoordinator) resetOffsetsAndStartBackfill(ctx context.Context, f *record.Generation) error {
	m, table := d.pipeline, f.Definition.Table
	view := m.Backfills.View()
	if !slices.Contains(cluster.TableNames(view.Covered), table) {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("pipeline %s does not publish %s", m.Name, table),
			Fix: cluster.UnknownTableAdvice(table, view.Covered),
		}
	}
	select {
	case d.starting <- struct{}{}:
		defer func() { <-d.starting }()
	case <-time.After(record.ReportEvery):
		return nil // the next report tries again
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if f.Resending {
		return d.resumeOnNewBroker(ctx, f)
	}
	group, topic := record.GroupName(d.cfg.Name, d.name, f.Name), f.Definition.Topic
	// A new pipeline publishes a snapshot of all rows anyway. If the topic still has that snapshot
	// from its first message on, read the topic from the beginning. Starting a backfill as well
	// would only make the store load each row twice.
	if snapshotPending(m, &view, table) && !f.ReadsInheritingTables() && !startedOnPreviousBroker(d.known, &view, table) {
		lags, err := d.groups.Reset(ctx, group, topic, consumer.Earliest())
		if err != nil {
			return err
		}
		if !firstMessagesExpired(lags) {
			return d.updateGeneration(ctx, f.Name, func(_ *record.Record, f *record.Generation) { f.Stage = record.Backfilling })
		}
	}
	if _, err := d.groups.Reset(ctx, group, topic, consumer.Latest()); err != nil {
		return err
	}
	// The embedded broker loses its messages in a restart. If a backfill for this index began
	// before a restart, its first rows are gone, so cancel it and start again.
	if err := d.cancelBackfills(ctx, d.name, []string{f.Name}, m); err != nil {
		return err
	}
	return d.resendAllRows(ctx, f, (*record.Generation).RecordResendBackfill)
}

// finishBackfill checks whether the backfill has published all rows of an index to Kafka. If so, it
// sets the stage record.Sent, which lets the store purge its stale documents.
func (d *storeCoordinator) finishBackfill(ctx context.Context, f *record.Generation) error {
	view, table, id := d.pipeline.Backfills.View(), f.Definition.Table, f.Backfill
	if id == 0 { // the generation relies on the pipeline's initial snapshot, unless that has ended early
		at := slices.IndexFunc(view.Backfills, func(b backfill.Backfill) bool {
			return b.Table == table && slices.ContainsFunc(b.Gaps, func(g source.Gap) bool { return g.Cause == source.Existing })
		})
		switch {
		case at < 0 && snapshotPending(d.pipeline, &view, table):
			return nil
		case at >= 0 && slices.Contains([]backfill.State{backfill.Running, backfill.Paused, backfill.Done}, view.Backfills[at].State):
			id = view.Backfills[at].ID
		}
	}
	b, err := d.awaitResend(ctx, f, id, (*record.Generation).RecordResendBackfill)
	if b == nil {
		return err
	}
	if ok, err := d.mayPurgeStaleDocuments(f, b.Rows); !ok {
		return err
	}
	return d.updateGeneration(ctx, f.Name, func(r *record.Record, f *record.Generation) { f.Stage, r.Rows = record.Sent, b.Rows })
}

// mayPurgeStaleDocuments reports whether the documents that a backfill did not resend may be
// deleted. rows is how many rows the backfill sent. If that is less than half of the previous
// number, an operator must confirm the deletes. For an in-place reindex, the target's current size
// counts if it is known and smaller, so a store that has already applied a TRUNCATE needs no
// confirmation.
func (d *storeCoordinator) mayPurgeStaleDocuments(f *record.Generation, rows int64) (bool, error) {
	had, minimum := d.known.Rows, int64(0)
	p, runs := d.report.Generations[f.Name]
	counted := runs && p.Documents >= 0
	switch {
	case f.Resending:
		minimum = record.MinGuarded
	case !f.Definition.InPlace || f.Definition.Queue:
		return true, nil
	case counted:
		had = min(had, p.Documents)
	}
	if f.Adopt || d.cfg.Ephemeral || !record.WouldDeleteMost(had, rows, minimum) {
		return true, nil
	}
	return false, record.NewDeleteGuardError(d.name, fmt.Sprintf("%s has shrunk from %s to %s rows",
		f.Definition.Table, human.WithCommas(had), human.WithCommas(rows)))
}

// snapshotPending reports whether the pipeline's initial snapshot of a table is still incomplete.
func snapshotPending(m *supervisor.Pipeline, view *backfill.View, table string) bool {
	return slices.ContainsFunc(view.Gaps, func(g source.Gap) bool {
		return g.Table == table && g.Cause == source.Existing && m.Backfills.Mode.BackfillsGap(g)
	})
}

// startedOnPreviousBroker reports whether the pipeline's unfinished snapshot of a table began
// before the embedded broker was restarted. The rows that it sent before the restart are lost.
func startedOnPreviousBroker(known *record.Record, view *backfill.View, table string) bool {
	return slices.ContainsFunc(view.Backfills, func(b backfill.Backfill) bool {
		return b.Table == table && b.Why == backfill.Closing && b.Since != 0 && b.State != backfill.Done && b.Began.Before(known.BrokerSince)
	})
}
