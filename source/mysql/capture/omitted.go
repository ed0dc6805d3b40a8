package capture

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
)

const causeOmitted = "the table could not be published, or no rule in the config file matched it"

// UnpublishableError is the error for a table whose rows cannot be published.
type UnpublishableError struct {
	Err error
	// FixableInConfig is true if the user can make the table publishable by correcting its rule in
	// the config file.
	FixableInConfig bool
}

func (m *UnpublishableError) Error() string { return m.Err.Error() }
func (m *UnpublishableError) Unwrap() error { return m.Err }

// topicClaimer assigns each table a Kafka topic that no other table may use. It is an optional
// interface of a source.Selector, which represents the table rules of the config file.
type topicClaimer interface {
	ClaimTopic(table string) error
	ReleaseTopic(table string)
}

// ReserveTopicForTable reserves a table's topic. It fails if another table owns the topic.
func ReserveTopicForTable(s source.Selector, table string) error {
	if topics, ok := s.(topicClaimer); ok {
		return topics.ClaimTopic(table)
	}
	return nil
}

// SyncWithConfigRules applies the table rules of the config file to the stored list of captured
// tables, before the binlog is read. It stops capturing the tables that no rule matches any more.
// It assigns each remaining table its Kafka topic, so that no two tables publish to the same topic.
func (c *Tracker) SyncWithConfigRules(ctx context.Context) error {
	if err := c.stopCapturingUnconfiguredTables(ctx); err != nil {
		return err
	}

	out := map[string]bool{}
	for _, known := range c.stored.entries() {
		out[known.Table] = known.Until != ""
	}
	// Keep a table's skip reason only while the stored list says that its capture is interrupted.
	// An operator may have removed the table from that list with `kafkasync table forget`.
	c.state.forgetSkipped(func(table string) bool { return !out[table] })

	if err := c.reserveTopicsForAllTables(ctx); err != nil {
		return err
	}
	return c.UpdateTablesIfCaughtUp(ctx, *c.at)
}

// ReserveTopicOrSkip reserves a table's Kafka topic, and returns true if the table's changes will
// not be published: another table owns the topic, or the table is already skipped as unpublishable.
func (c *Tracker) ReserveTopicOrSkip(table string) bool {
	return ReserveTopicForTable(c.selector, table) != nil || c.stored.isTableSkipped(table)
}

// StopPublishingTable stops publishing a table at a position, so that it does not block the other
// tables. Its changes are missed until resumePublishingTable, which records them as a gap.
func (c *Tracker) StopPublishingTable(ctx context.Context, table string, why error) error {
	c.state.SkipTable(ctx, table, why)

	if !c.stored.isStoredAsCaptured(table) {
		if err := c.captureTableSeenInBinlog(ctx, table); err != nil {
			return err
		}
	}

	covered := c.stored.entries()
	i := slices.IndexFunc(covered, func(known source.Coverage) bool { return known.Table == table })
	if i < 0 || covered[i].Until != "" {
		return nil
	}

	covered[i].Until = c.at.Encode()
	return c.stored.saveTablesAndGaps(ctx, covered, nil)
}

// resumePublishingTable resumes publishing a table that was skipped as unpublishable, and records
// the changes missed in between as a gap.
func (c *Tracker) resumePublishingTable(ctx context.Context, table string, at binlog.Position) error {
	if !c.stored.isTableSkipped(table) {
		return nil
	}

	covered := c.stored.entries()
	i := slices.IndexFunc(covered, func(known source.Coverage) bool { return known.Table == table })
	if isRereadingEventsBefore(covered[i].Until, at) {
		return nil
	}
	c.state.forgetSkipped(func(name string) bool { return name == table })

	var gaps []source.Gap
	if now := at.Encode(); covered[i].Until != now {
		gaps = append(gaps, source.Gap{Table: table, To: now, Cause: causeOmitted})
	}

	covered[i] = newCapturedTableEntry(table, at.Encode())
	c.log.InfoContext(ctx, "publishing has resumed for a table that was previously skipped", "table", table)
	return c.stored.saveTablesAndLogGaps(ctx, covered, gaps)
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
func (c *Tracker) ResumeFixedTables(ctx context.Context, at binlog.Position, changed func(table string) bool) error {
	for _, known := range c.stored.entries() {
		if !c.stored.isTableSkipped(known.Table) || !c.selector.Captures(known.Table) || !changed(known.Table) {
			continue
		}

		err := c.CheckPublishable(ctx, known.Table)
		switch {
		case errors.As(err, new(*UnpublishableError)):
			c.state.SkipTable(ctx, known.Table, err)
		case err != nil:
			return err
		default:
			if err := c.resumePublishingTable(ctx, known.Table, at); err != nil {
				return err
			}
		}
	}

	return nil
}

// reserveTopicsForAllTables reserves a Kafka topic for each captured table, in the order in which
// the tables were stored. So if two tables would share a topic, it is always the later one that is
// skipped.
func (c *Tracker) reserveTopicsForAllTables(ctx context.Context) error {
	for _, known := range c.stored.entries() {
		if known.Until != "" || !c.selector.Captures(known.Table) {
			continue
		}

		if err := ReserveTopicForTable(c.selector, known.Table); err != nil {
			if err := c.StopPublishingTable(ctx, known.Table, err); err != nil {
				return err
			}
		}
	}

	return nil
}

// stopCapturingUnconfiguredTables stops capturing the tables that the config file no longer
// selects. A table that a rule explicitly excludes is removed from the stored list of captured
// tables. A table that matches no rule stays in the list, marked as interrupted. If the user
// restores the table's rule, that entry shows which changes were missed.
func (c *Tracker) stopCapturingUnconfiguredTables(ctx context.Context) error {
	rules, ok := c.selector.(findings.Rules)
	if !ok {
		return nil
	}

	before := c.stored.entries()
	after := source.PruneDroppedTables(slices.Clone(before), time.Now())
	for i := range after {
		known := &after[i]
		schema, _ := source.SplitName(known.Table)

		switch {
		case isDropped(*known), c.selector.Captures(known.Table):
		case rules.AnyRuleMatches(known.Table), slices.Contains(catalog.SystemSchemas(), schema):
			known.Table = ""
		default:
			why := &kafkasync.Fault{
				What: "the table no longer matches any rule in the config file",
				Fix:  "restore the table's rule; or, if you removed the rule on purpose, run kafkasync table forget",
			}
			if c.state.setReason(known.Table, why) {
				c.log.WarnContext(ctx, "a captured table is no longer published", "table", known.Table, "err", why)
			}
			if known.Until == "" {
				known.Until = c.at.Encode()
			}
		}
	}

	after = slices.DeleteFunc(after, func(known source.Coverage) bool { return known.Table == "" })
	if slices.Equal(before, after) {
		return nil
	}
	return c.stored.saveTablesAndGaps(ctx, after, nil)
}
