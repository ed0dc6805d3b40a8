package mysql

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// created is called for a table that was created at a place in the log. If proven is set, the statement certainly
// created the table, so there is no gap. Otherwise the table is registered later, with a gap.
func (c *coverage) created(ctx context.Context, table string, at place, proven bool) error {
	delete(c.former, table) // a former table of this name had it
	known, _ := c.known(table)
	if c.knows(table) || !proven && !isDropped(known) {
		return nil
	}
	delete(c.unregistered, table)
	return c.register(ctx, []string{table}, []string{table}, at.position(), source.Recreated)
}

// firstNames returns for each table the name under which it was covered first; "" if it is not covered, or its topic belongs to another.
func (c *coverage) firstNames(tables []string) []string {
	first := make([]string, len(tables))
	for i, table := range tables {
		if known, ok := c.known(table); ok && known.Until == "" && claim(c.selector, table) == nil {
			first[i] = cmp.Or(c.former[table], table)
		}
	}
	return first
}

// renamed is called for a table that got its name at a place in the log. The rows that it had then are not published
// under this name, and are a gap. If the topic belongs to another table, it is left out. first is the name under which the table was
// covered first; "" if it was not.
func (c *coverage) renamed(ctx context.Context, table, first string, at place) error {
	delete(c.unregistered, table)
	var err error
	if c.knows(table) { // the rows of the former table of this name are gone, so there is a gap even if this one is empty
		err = c.register(ctx, []string{table}, nil, at.position(), causeRenamed)
	} else {
		err = c.join(ctx, []string{table}, at.position(), causeRenamed)
	}
	if err != nil {
		return err
	}
	delete(c.former, table)
	if first != "" && first != table && len(c.former) < maxKnown {
		c.former[table] = first
	}
	if err := claim(c.selector, table); err != nil {
		return c.omit(ctx, table, at, err)
	}
	return nil
}

// reclaim gives a table the topic of its new name if the former table of this name has kept it: an application that puts its old events
// aside goes on with a new table. The former one is left out.
func (c *coverage) reclaim(ctx context.Context, table string, at place) error {
	topics, ok := c.selector.(claimer)
	for now, was := range c.former {
		if !ok || was != table {
			continue
		}
		delete(c.former, now)
		if !c.knows(now) {
			continue // it was dropped, or has another name again
		}
		topics.Release(now)
		taken := topics.Claim(table) != nil // by a third table
		if err := topics.Claim(now); err != nil && !taken {
			return c.omit(ctx, now, at, err)
		}
	}
	return nil
}

// removedTables are tables that do not exist under their names any more.
type removedTables struct {
	tables []string
	schema string // a database of which all tables are gone
}

func (d *removedTables) has(table string) bool {
	schema, _ := source.SplitName(table)
	return schema == d.schema || slices.Contains(d.tables, table)
}

// drop is called for tables that are gone at a place in the log. They stay in the register for a day: consumers may still hold their rows when
// another table of the same name appears.
func (c *coverage) drop(ctx context.Context, gone removedTables, at place) error {
	if gone.schema == "" && len(gone.tables) == 0 {
		return nil
	}
	if len(c.removed) <= maxKnown {
		c.removed = append(c.removed, gone)
	}
	c.omitted.drop(gone.has)
	maps.DeleteFunc(c.noted, func(table string, _ source.Gap) bool { return gone.has(table) })
	covered := c.memory.Covered()
	for table, published := range c.unregistered {
		if !gone.has(table) {
			continue
		}
		if delete(c.unregistered, table); published {
			covered = append(without(covered, table), covers(table, at.position()))
		}
	}
	news := false
	for i := range covered {
		if !gone.has(covered[i].Table) || isDropped(covered[i]) {
			continue
		}
		news = true
		c.log.InfoContext(ctx, "a captured table was dropped or renamed", "table", covered[i].Table)
		if topics, ok := c.selector.(claimer); ok {
			topics.Release(covered[i].Table)
		}
		covered[i] = covered[i].Drop(time.Now(), at.position())
	}
	if !news {
		return nil
	}
	return c.cover(ctx, source.ForgetDropped(covered, time.Now()), nil)
}

// isWorkingCopy reports whether a table is one that a tool makes to change the definition of another one, or puts that aside under. gh-ost,
// pt-online-schema-change and LHM use the same names again and again, and nobody stores the rows.
func (c *coverage) isWorkingCopy(table string) bool {
	schema, name := source.SplitName(table)
	of := strings.TrimPrefix(name, "lhmn_")
	if aside, ok := strings.CutPrefix(name, "lhma_"); ok { // the time follows
		of = strings.TrimLeft(aside, "0123456789_")
	}
	if strings.HasPrefix(name, "_") {
		for _, end := range []string{"_gho", "_ghc", "_del", "_new", "_old"} {
			if short, ok := strings.CutSuffix(strings.TrimLeft(name, "_"), end); ok {
				of = short
			}
		}
	}
	return of != name && c.knows(source.FullName(schema, of))
}
