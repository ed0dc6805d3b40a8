package capture

import (
	"context"
	"errors"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

const causeOmitted = "the table could not be published, or no rule in the config file matched it"

// UnpublishableError is the error for a table whose rows cannot be published.
type UnpublishableError struct {
	Err error
	// FixableInConfig is true if the user can make the table publishable by correcting its rule in
	// the config file.
	FixableInConfig bool
}

func (e *UnpublishableError) Error() string { return e.Err.Error() }
func (e *UnpublishableError) Unwrap() error { return e.Err }

// MissingKeyFault returns the Fault for a table whose rule fails only for lack of a key, or nil.
func MissingKeyFault(sel source.Selector, table string, d source.Definition) *kafkasync.Fault {
	if len(d.PrimaryKey) > 0 || len(d.Columns) == 0 || len(sel.Key(table, nil)) > 0 {
		return nil
	}

	if !source.LacksOnlyKey(sel, table, d.Columns, d.Columns[:1]) {
		return nil
	}

	fix := faults.AdviseSkipping(sel, table, "give the table such an index; "+faults.PrimaryKeyCaveat)
	return new(kafkasync.Fault{
		Class: kafkasync.Stop,
		Kind:  faultkind.NoUniqueIndex,
		What:  table + " has no primary key, and no unique index on NOT NULL columns",
	}).WithFix(fix.Text)
}

// StopPublishingTable stops publishing a table at a position, so that it does not block the other
// tables. Its changes are missed until resumePublishingTable, which records them as a gap.
func (t *Tracker) StopPublishingTable(ctx context.Context, table string, why error) error {
	t.state.SkipTable(ctx, table, why)

	if !t.stored.isStoredAsCaptured(table) {
		if err := t.captureTableSeenInBinlog(ctx, table); err != nil {
			return err
		}
	}

	covered := t.stored.entries()
	i := slices.IndexFunc(covered, func(known source.Coverage) bool { return known.Table == table })
	if i < 0 || covered[i].Until != "" {
		return nil
	}

	covered[i].Until = t.at.Encode()
	return t.stored.saveTablesAndGaps(ctx, covered, nil)
}

// resumePublishingTable resumes publishing a table that was skipped as unpublishable, and records
// the changes missed in between as a gap.
func (t *Tracker) resumePublishingTable(ctx context.Context, table string, at binlog.Position) error {
	if !t.stored.isTableSkipped(table) {
		return nil
	}

	covered := t.stored.entries()
	i := slices.IndexFunc(covered, func(known source.Coverage) bool { return known.Table == table })
	if isRereadingEventsBefore(covered[i].Until, at) {
		return nil
	}
	t.state.forgetSkipped(func(name string) bool { return name == table })

	var gaps []source.Gap
	if now := at.Encode(); covered[i].Until != now {
		gaps = append(gaps, source.Gap{Table: table, To: now, Cause: causeOmitted})
	}

	covered[i] = newCapturedTableEntry(table, at.Encode())
	t.log.InfoContext(ctx, "publishing has resumed for a table that was previously skipped", "table", table)
	return t.stored.saveTablesAndLogGaps(ctx, covered, gaps)
}

// isRereadingEventsBefore reports whether the stream is rereading events from before stoppedAt.
// stoppedAt is the position at which a table was dropped or stopped being published. The result is
// false if the two positions cannot be compared, because they come from different kinds of database
// or from unrelated servers, as after `recover --new-slot`.
func isRereadingEventsBefore(stoppedAt source.Position, current binlog.Position) bool {
	from, err := binlog.ParsePosition(stoppedAt)
	return err == nil && from.HasReached(current) && !current.HasReached(from)
}

// ResumeFixedTables resumes publishing the tables that were skipped as unpublishable, if
// the cause is gone. For example, a migration may have added a primary key. It examines only the
// tables for which changed returns true.
func (t *Tracker) ResumeFixedTables(ctx context.Context, at binlog.Position, changed func(table string) bool) error {
	for _, known := range t.stored.entries() {
		if !t.stored.isTableSkipped(known.Table) || !t.selector.Captures(known.Table) || !changed(known.Table) {
			continue
		}

		err := t.CheckPublishable(ctx, known.Table)
		switch {
		case errors.As(err, new(*UnpublishableError)):
			t.state.SkipTable(ctx, known.Table, err)
		case err != nil:
			return err
		default:
			if err := t.resumePublishingTable(ctx, known.Table, at); err != nil {
				return err
			}
		}
	}

	return nil
}
