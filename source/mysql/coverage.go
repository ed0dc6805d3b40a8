package mysql

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// covers returns the coverage of a table. Its ID is only the name: the log holds the changes of all tables, so a table
// stays covered as long as it has its name, however it is altered.
func covers(table string, since source.Position) source.Coverage {
	return source.Coverage{Table: table, ID: "binlog/" + table, Since: since}
}

// The causes of gaps.
const (
	causeLate      = "capture of the table began later (after a new rule or new privileges), and earlier changes were not published"
	causeUnseen    = "the table is not visible to the database user, so changes may have been missed"
	causeRenamed   = "the table was renamed, and its existing rows were not published under the new name"
	causeDiscarded = "a statement dropped, truncated or exchanged a partition or tablespace of the table, " +
		"and the binlog does not contain the affected rows"
	causeRekeyed   = "the table's primary key moved to another column, so its rows have new ids"
	causeSuspected = "the binlog contains a statement instead of row events, and the statement may have changed the table: " +
		"a session has binlog_format=STATEMENT or MIXED"
	causeTemporary = "the binlog does not show whether a TRUNCATE emptied this table or a temporary table of the same name"
	causeMisread   = "the binlog lacks the table's column names (binlog_row_metadata), so rows were decoded with a newer table definition"
	causeRollback  = "changes of the table were published before the binlog showed that they were rolled back"
	causeBranch    = "the changes of a committed XA transaction were missed, because it was prepared before kafkasync began to read the binlog"
	causeUnlogged  = "the server has changes that are not in its binlog, for example from a restored dump with GTIDs"
	causeBehind    = "a failover lost transactions that were already published, and this table has no delay messages to correct them (delay: 0)"
	causeLost      = "the server lost the end of its binlog, and reuses the GTIDs of the lost transactions"
)

// coverage updates the cluster's register of tables while the log is read. A table is covered from its creation on if
// the log holds that, else from the position at which the stream began.
type coverage struct {
	memory   source.Memory // the pipeline's state in Raft
	selector source.Selector
	catalog  lookup
	log      *slog.Logger
	omitted  *omissions
	// fits returns a misfit if a table, as it is now, cannot be published.
	fits func(ctx context.Context, table string) error
	// readTo returns the position, plus the XA transactions that are prepared, which a position leaves out.
	readTo func() place
	from   source.Position // where this stream began
	// unregistered are the captured tables that exist and are not in the register, with whether rows of them were published. Until the stream
	// has reached target, the log may still show that one of them was created after from, and that it has no gap.
	unregistered map[string]bool
	target       place
	caughtUp     bool // the stream has reached target
	// removed are the tables that were removed since the last listing was handled. The next listing may be older than
	// their removal, and still show them.
	removed []removedTables
	// listed are the tables of the last listing.
	listed   []string
	skips    bool                  // see Options
	readable map[string]bool       // tables that a backfill can read
	noted    map[string]source.Gap // by table; see note
	stored   time.Time             // when noted was last stored
	warned   warnings              // see Source
	former   map[string]string     // see Source
	// registered is the register by table; nil after a change, until known is called.
	registered map[string]source.Coverage
}

// newCoverage compares the register with the existing tables.
func (s *Source) newCoverage(memory source.Memory, catalog lookup, from source.Position, l *listing) *coverage {
	c := &coverage{
		memory: memory, selector: s.selector, catalog: catalog, log: s.log, omitted: &s.omitted, from: from, unregistered: map[string]bool{}, target: l.end,
		listed: slices.Clone(l.tables), skips: s.skips, readable: map[string]bool{}, noted: map[string]source.Gap{}, warned: s.warned, former: s.former,
	}
	for _, table := range l.tables {
		if !c.knows(table) {
			c.unregistered[table] = false
		}
	}
	return c
}

// known returns what is registered of a table. The first rows of each table ask for it, and going through the whole register for each
// would take n*n steps.
func (c *coverage) known(table string) (source.Coverage, bool) {
	if c.registered == nil {
		covered := c.memory.Covered()
		c.registered = make(map[string]source.Coverage, len(covered))
		for _, known := range covered {
			c.registered[known.Table] = known
		}
	}
	known, ok := c.registered[table]
	return known, ok
}

// knows reports whether a table is registered, and was not dropped since.
func (c *coverage) knows(table string) bool {
	known, ok := c.known(table)
	return ok && !isDropped(known)
}

func isDropped(known source.Coverage) bool {
	_, dropped := known.Dropped()
	return dropped
}

// awaits reports whether a table exists and is not registered yet.
func (c *coverage) awaits(table string) bool {
	_, ok := c.unregistered[table]
	return ok
}

// without returns the register without some tables.
func without(covered []source.Coverage, tables ...string) []source.Coverage {
	return slices.DeleteFunc(covered, func(known source.Coverage) bool { return slices.Contains(tables, known.Table) })
}

// cover stores a new register and further gaps.
func (c *coverage) cover(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	c.registered = nil
	return c.memory.Cover(ctx, covered, gaps)
}

// seen is called for a table whose rows are in the log and can be published.
func (c *coverage) seen(ctx context.Context, table string, at place) error {
	known, _ := c.known(table)
	switch {
	case c.awaits(table):
		c.unregistered[table] = true
		return nil
	case c.knows(table):
		return c.resume(ctx, table, at)
	case isDropped(known) && readAgain(known.Until, at):
		return nil
	}
	return c.registerSeen(ctx, table)
}

// registerSeen registers a table because its rows are in the log. If the server did not list the table, the cause of
// the gap is that nothing else is known of it.
func (c *coverage) registerSeen(ctx context.Context, table string) error {
	cause := causeUnseen
	if c.awaits(table) {
		delete(c.unregistered, table)
		cause = causeLate
	}
	return c.register(ctx, []string{table}, nil, c.from, cause)
}

// reached is called when more was read, with the end of the last complete transaction. Once all up to target was read, the
// tables whose creation was not among it are registered as well.
func (c *coverage) reached(ctx context.Context, at place) error {
	if c.caughtUp || !c.readTo().reached(c.target) {
		return nil
	}
	c.caughtUp = true
	if err := c.reconsider(ctx, at, anyTable); err != nil || len(c.unregistered) == 0 {
		return err
	}
	tables := make([]string, 0, len(c.unregistered))
	for table := range c.unregistered {
		tables = append(tables, table)
	}
	slices.Sort(tables)
	clear(c.unregistered)
	return c.join(ctx, tables, c.from, causeLate)
}

// regains reports whether a listing shows a table that is left out, and was not in the listing before: our user may have got the
// right to see it.
func (c *coverage) regains(l *listing) bool {
	before := c.listed
	c.listed = l.tables
	return slices.ContainsFunc(c.memory.Covered(), func(known source.Coverage) bool {
		return known.Until != "" && !isDropped(known) && slices.Contains(l.tables, known.Table) && !slices.Contains(before, known.Table)
	})
}

// discover registers the tables that are new in a listing once the stream has reached its end. The log does not show
// them if our user got the right to see them after the stream began.
func (c *coverage) discover(ctx context.Context, l *listing, at place) error {
	// A GTID that was owned at an earlier listing and is neither owned nor executed now was rolled back: the binlog will never have it.
	c.target.set = c.target.set.Intersect(l.end.set)
	removed := c.removed
	c.removed = nil
	if len(removed) > maxKnown { // not all were noted: the next listing will do
		return nil
	}
	news := false
	for _, table := range l.tables {
		if c.knows(table) || c.awaits(table) || slices.ContainsFunc(removed, func(gone removedTables) bool { return gone.has(table) }) {
			continue
		}
		c.unregistered[table], news = false, true
	}
	if !news {
		return nil
	}
	c.target, c.caughtUp = l.end, false
	return c.reached(ctx, at)
}

// join registers tables of which nothing was published before. A table that is empty now has no gap: if it had rows at
// since, their removal comes later in the log, and is published.
func (c *coverage) join(ctx context.Context, tables []string, since source.Position, cause string) error {
	empty, err := c.catalog.empty(ctx, tables)
	if err != nil {
		return err
	}
	return c.register(ctx, tables, empty, since, cause)
}

// register covers tables from a position on. The changes before it are a gap, except for the empty tables. Of a table that was dropped before,
// consumers may hold rows that an empty one does not have either.
func (c *coverage) register(ctx context.Context, tables, empty []string, since source.Position, cause string) error {
	var gaps []source.Gap
	for _, table := range tables {
		known, _ := c.known(table)
		returns := isDropped(known)
		if c.isWorkingCopy(table) || slices.Contains(empty, table) && !returns {
			continue
		}
		gap := source.Gap{Table: table, To: since, Cause: cause}
		if returns && cause != causeRenamed {
			gap.Cause = source.Recreated
		}
		gaps = append(gaps, gap)
	}
	covered := without(c.memory.Covered(), tables...)
	for _, table := range tables {
		covered = append(covered, covers(table, since))
	}
	return c.commitGaps(ctx, covered, gaps)
}

// rekeyed notes a gap where the rows of a table got other ids, unless it is left out and has a gap anyway. An empty table
// has none, if it is known to have been empty at this place.
func (c *coverage) rekeyed(ctx context.Context, table string, at place) error {
	if !c.knows(table) || c.leavesOut(table) {
		return nil
	}
	if c.caughtUp {
		if empty, err := c.catalog.empty(ctx, []string{table}); err != nil || len(empty) > 0 {
			return err
		}
	}
	c.note(ctx, at, causeRekeyed, table)
	return nil
}

// gapsOf returns a gap of each table.
func gapsOf(tables []source.Coverage, at source.Position, cause string) []source.Gap {
	gaps := make([]source.Gap, 0, len(tables))
	for _, known := range tables {
		if !isDropped(known) {
			gaps = append(gaps, source.Gap{Table: known.Table, To: at, Cause: cause})
		}
	}
	return gaps
}

// commitGaps stores the register with further gaps.
func (c *coverage) commitGaps(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	if len(covered) == 0 {
		return nil
	}
	if err := c.cover(ctx, covered, gaps); err != nil {
		return err
	}
	for _, g := range gaps {
		c.warn(ctx, g)
	}
	return nil
}

// firstCoverage returns the coverage that Head registers. If the register is not empty, a table that is not in it, or was dropped, is
// left to the stream, which registers it with its gap.
func firstCoverage(before []source.Coverage, tables []string) []source.Coverage {
	covered := slices.DeleteFunc(slices.Clone(before), func(c source.Coverage) bool { return !isDropped(c) })
	for _, table := range tables {
		known := slices.IndexFunc(before, func(c source.Coverage) bool { return c.Table == table })
		switch {
		case known >= 0 && isDropped(before[known]):
		case known >= 0 && before[known].Until != "": // it stays left out until its gap is closed
			covered = append(covered, before[known])
		case known >= 0 || len(before) == 0:
			covered = append(covered, covers(table, ""))
		}
	}
	return covered
}
