package mysql

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// noteEvery is how often the noted gaps are stored at most. There may be thousands of events in a second of which each makes one.
const noteEvery = time.Second

// note notes a gap of some tables, of which the event at this place has changed rows that are not published. The position stays before the
// event until storeNoted has stored the gap.
func (c *coverage) note(ctx context.Context, at place, cause string, tables ...string) {
	noticed := at.position()
	for _, table := range tables {
		g := source.Gap{Table: table, To: noticed, Cause: cause}
		if c.noted[table].Cause != cause {
			c.warn(ctx, g)
		}
		c.noted[table] = g
	}
}

func (c *coverage) warn(ctx context.Context, g source.Gap) {
	if c.warned.isNew(g.Table + " " + g.Cause) {
		c.log.WarnContext(ctx, "some changes of a table were not published", "table", g.Table, "noticed", string(g.To), "cause", g.Cause)
	}
}

// warnings holds what is in the program's log, by the time.
type warnings map[string]time.Time

// isNew reports whether a warning was not logged within the last hour, and notes it.
func (w warnings) isNew(text string) bool {
	if last, ok := w[text]; ok && time.Since(last) < time.Hour {
		return false
	}
	if len(w) >= maxKnown {
		clear(w)
	}
	w[text] = time.Now()
	return true
}

// due returns when the noted gaps are to be stored; the zero time if there are none.
func (c *coverage) due() time.Time {
	if len(c.noted) == 0 {
		return time.Time{}
	}
	return c.stored.Add(noteEvery)
}

// storeNoted stores the noted gaps if that is due, or if the log has ended. It reports whether none is left, so that the stream may return a
// position. A table that is not registered yet is from now on.
func (c *coverage) storeNoted(ctx context.Context, ended bool) (bool, error) {
	if len(c.noted) == 0 {
		return true, nil
	}
	if !ended && time.Now().Before(c.due()) {
		return false, nil
	}
	covered := c.memory.Covered()
	var gaps []source.Gap
	for _, table := range slices.Sorted(maps.Keys(c.noted)) {
		g := c.noted[table]
		if gaps = append(gaps, g); !c.knows(table) {
			delete(c.unregistered, table)
			covered = append(without(covered, table), covers(table, g.To))
		}
	}
	if err := c.cover(ctx, covered, gaps); err != nil {
		return false, err
	}
	clear(c.noted)
	c.stored = time.Now()
	return true, nil
}

// skip notes a gap of tables of which the log holds something that cannot be read. It returns why, the Fault, if nothing may be skipped: an
// operator decides about that, or a backfill could not read one of the tables.
func (c *coverage) skip(ctx context.Context, at place, why error, tables ...string) error {
	published := slices.DeleteFunc(slices.Clone(tables), func(table string) bool { return source.OnlyObserved(c.selector, table) })
	if !c.skips && (len(published) > 0 || len(tables) == 0) {
		return why
	}
	var unseen []string
	for _, table := range published {
		if !c.readable[table] {
			unseen = append(unseen, table)
		}
	}
	refused, err := c.catalog.refused(ctx, unseen)
	switch {
	case err != nil:
		return err
	case refused != "":
		_, fault := kafkasync.FaultOf(why)
		fault.Fix = "grant the database user SELECT on " + refused + ", so that a backfill can resend the table; or " + fault.Fix
		return &fault
	}
	for _, table := range unseen {
		c.readable[table] = true
	}
	_, fault := kafkasync.FaultOf(why)
	c.note(ctx, at, fault.What, tables...)
	return nil
}

// all returns the captured tables that exist, as far as that is known.
func (c *coverage) all() []string { return c.inDatabases(nil) }

// inDatabases returns the captured tables of some databases, or of all if none are given.
func (c *coverage) inDatabases(databases []string) []string {
	tables := slices.Collect(maps.Keys(c.unregistered))
	for _, known := range c.memory.Covered() {
		if !isDropped(known) {
			tables = append(tables, known.Table)
		}
	}
	if len(databases) == 0 {
		return tables
	}
	return slices.DeleteFunc(tables, func(table string) bool {
		database, _ := source.SplitName(table)
		return !slices.Contains(databases, database)
	})
}
