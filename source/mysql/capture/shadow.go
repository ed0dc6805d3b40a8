package capture

import (
	"context"
	"regexp"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// MarkShadowTables notes that tables are those of an online schema change, whatever their names.
func (c *Tracker) MarkShadowTables(tables []string) {
	if len(c.shadows) >= MaxCached {
		clear(c.shadows)
	}

	for _, table := range tables {
		c.shadows[table] = true
	}
}

// shadowNames matches the default names of the tables of pt-online-schema-change, gh-ost and LHM.
// The group is the name of the migrated table.
func shadowNames() []*regexp.Regexp {
	return []*regexp.Regexp{
		regexp.MustCompile(`^_+(.+)_(?:new|old)$`),
		regexp.MustCompile(`^_(.+?)_(?:gho|ghc|ghk|(?:\d{14}_)?del)$`),
		regexp.MustCompile(`^lhm(?:n_|a_[\d_]*)(.+)$`),
	}
}

// IsShadowTable reports whether a table is the working copy, the log or the backup of an online
// schema change. No consumer stores its rows. The name is evidence enough for that, but not for
// the contents of a copy that replaces a table: see package shadow.
func (c *Tracker) IsShadowTable(table string) bool {
	if c.shadows[table] {
		return true
	}

	schema, name := source.SplitName(table)
	for _, pattern := range c.state.shadowNames {
		if found := pattern.FindStringSubmatch(name); found != nil {
			if _, known := c.stored.storedEntryForTable(source.FullName(schema, found[1])); known {
				return true
			}
		}
	}

	return false
}

// swapTimeout is how long the second step of a swap is awaited. The first step may be the DROP
// TABLE of a huge table, whose file the server removes after it has logged the statement.
const swapTimeout = time.Minute

// AwaitCopy postpones MarkTablesAsDropped for a table whose copy is about to take its name, so that
// the table keeps its gaps and its running backfills. Meanwhile the checkpoint stays before the
// first step: the next stream would read that step again, and take it for an ordinary drop.
func (c *Tracker) AwaitCopy(table string) { c.awaited[table] = time.Now().Add(swapTimeout) }

// StopAwaitingCopy is called when some table takes a name. It reports whether the name was awaiting
// a copy, and so is not marked as dropped.
func (c *Tracker) StopAwaitingCopy(table string) bool {
	_, awaited := c.awaited[table]
	delete(c.awaited, table)
	return awaited
}

// dropOverdueTables marks the tables as dropped whose copy has not come.
func (c *Tracker) dropOverdueTables(ctx context.Context, streamEnded bool) error {
	var gone RemovedTables
	for table, deadline := range c.awaited {
		if streamEnded || !time.Now().Before(deadline) {
			gone.Tables = append(gone.Tables, table)
		}
	}

	return c.MarkTablesAsDropped(ctx, gone)
}
