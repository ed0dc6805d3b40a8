package capture

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
)

// SyncWithConfigRules applies the table rules of the config file to the stored list of captured
// tables, before the binlog is read. It stops capturing the tables that no rule matches any more.
// It assigns each remaining table its Kafka topic, so that no two tables publish to the same topic.
func (t *Tracker) SyncWithConfigRules(ctx context.Context) error {
	if err := t.stopCapturingUnconfiguredTables(ctx); err != nil {
		return err
	}

	out := map[string]bool{}
	for _, known := range t.stored.entries() {
		out[known.Table] = known.Until != ""
	}
	// Keep a table's skip reason only while the stored list says that its capture is interrupted.
	// An operator may have removed the table from that list with `kafkasync table forget`.
	t.state.forgetSkipped(func(table string) bool { return !out[table] })

	if err := t.reserveTopicsForAllTables(ctx); err != nil {
		return err
	}
	return t.UpdateTablesIfCaughtUp(ctx, *t.at)
}

// stopCapturingUnconfiguredTables stops capturing the tables that the config file no longer
// selects. A table that a rule explicitly excludes is removed from the stored list of captured
// tables. A table that matches no rule stays in the list, marked as interrupted. If the user
// restores the table's rule, that entry shows which changes were missed.
func (t *Tracker) stopCapturingUnconfiguredTables(ctx context.Context) error {
	before := t.stored.entries()
	after := source.PruneDroppedTables(slices.Clone(before), time.Now())
	for i := range after {
		known := &after[i]
		schema, _ := source.SplitName(known.Table)

		switch {
		case known.IsDropped(), t.selector.Captures(known.Table):
		case t.selector.AnyRuleMatches(known.Table), slices.Contains(catalog.SystemSchemas(), schema):
			known.Table = ""
		default:
			why := &kafkasync.Fault{
				What: "the table no longer matches any rule in the config file",
				Fix:  "restore the table's rule; or, if you removed the rule on purpose, run kafkasync table forget",
			}
			if t.state.setReason(known.Table, why) {
				t.log.WarnContext(ctx, "a captured table is no longer published", "table", known.Table, "err", why)
			}
			if known.Until == "" {
				known.Until = t.at.Encode()
			}
		}
	}

	after = slices.DeleteFunc(after, func(known source.Coverage) bool { return known.Table == "" })
	if slices.Equal(before, after) {
		return nil
	}
	return t.stored.saveTablesAndGaps(ctx, after, nil)
}
