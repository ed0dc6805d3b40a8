// Package shadow recognizes online schema changes in the binlog.
//
// Such a tool creates a copy of a table, alters the copy, fills it, keeps it current, and gives it
// the table's name. The table then has the same rows as before, and need not be resent. An import
// that replaces a table's contents does nearly the same, and the binlog does not show where the
// inserted rows come from. So a copy counts only if it bears the marks of a tool:
//
//   - pt-online-schema-change and LHM keep the copy current with three triggers of known names.
//   - gh-ost signs its statements with a comment.
//   - Spirit creates a checkpoint table of a known form beside the copy, and compares the checksums
//     of both tables before it swaps them.
//
// The Watcher must see everything from the copy's CREATE TABLE to the swap. It forgets a copy at
// the first doubt, and a new stream begins with a new Watcher.
package shadow

import (
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// maxCopies bounds the Watcher, to which each new table is a possible copy until it gets rows.
const maxCopies = 4096

// maxChanges bounds the statements that are kept for a copy. Only LHM sends more than one.
const maxChanges = 64

// Watcher follows the copies that may replace a table.
type Watcher struct {
	normalize func(table string) string
	copies    map[string]*tableCopy // by name
}

// tableCopy is a table whose whole history is known.
type tableCopy struct {
	original string             // the table that it copies; "" while no tool has claimed it
	like     string             // the table whose definition it began with, or ""
	byGhost  bool               // gh-ost has created it
	bySpirit bool               // Spirit has claimed it
	changes  []*ddl.TableChange // what was done to its columns and keys
	triggers map[string]string  // the names of the tool's triggers on the original, by event
	filled   bool               // it got rows after all triggers were in place
	awaited  bool               // the original has given up its name
}

// Effect is what a statement means for online schema changes.
type Effect struct {
	Shadows []string // tables that have turned out to be a tool's own
	Vacated []string // tables that are gone until their copy takes their name, in a second step
	// Swapped holds the tables that a complete copy has replaced, each with the changes to the
	// copy's columns and keys.
	Swapped map[string][]*ddl.TableChange
}

// NewWatcher returns a watcher that knows no copy. normalize returns the name under which the
// server stores a table of a statement.
func NewWatcher(normalize func(table string) string) *Watcher {
	return &Watcher{normalize: normalize, copies: map[string]*tableCopy{}}
}

func (c *tableCopy) hasAllTriggers() bool {
	const events = 3 // INSERT, UPDATE and DELETE
	return len(c.triggers) == events
}

// maySwapIn reports whether a statement can be the tool's swap. gh-ost and Spirit swap only a
// complete copy.
func (c *tableCopy) maySwapIn(s *ddl.Statement) bool {
	if c.byGhost {
		return s.ByGhost && c.original != ""
	}
	return c.filled || c.bySpirit
}

// ObserveRows is called for each rows event. inStatement reports whether the event's statement
// writes to a table, as it does to the original if a trigger has caused the event.
func (w *Watcher) ObserveRows(table string, inserts bool, inStatement func(table string) bool) {
	c := w.copies[table]

	switch {
	case c == nil:
	case c.original == "" || c.awaited:
		delete(w.copies, table)
	case c.byGhost, c.bySpirit, inStatement(c.original):
	case inserts && c.hasAllTriggers():
		c.filled = true
	default: // someone else writes to the copy
		delete(w.copies, table)
	}
}

// ObserveStatement is called for each statement but those that control transactions.
func (w *Watcher) ObserveStatement(s *ddl.Statement) (e Effect) {
	if s.Trigger != nil {
		return w.observeTrigger(s.Trigger)
	}

	changed := w.changedTables(s)
	for name, c := range w.copies {
		if !w.survives(name, c, s, changed, &e) {
			delete(w.copies, name)
		}
	}

	if s.Verb == ddl.Create && s.Proven && s.Edit == nil {
		w.addCopy(s, &e)
	}
	if s.SpiritFor != "" {
		w.claimForSpirit(s, &e)
	}
	return e
}

// changedTables returns a predicate for the tables whose rows, columns or name a statement changes.
func (w *Watcher) changedTables(s *ddl.Statement) func(table string) bool {
	tables := s.AffectedTables()
	if s.Verb == ddl.Truncate {
		tables = s.Tables
	}
	if s.Edit != nil {
		tables = slices.Concat(tables, s.Edit.Tables)
	}

	tables = slicesx.Map(tables, w.normalize)
	dropped := w.normalize(s.Schema)
	return func(table string) bool {
		schema, _ := source.SplitName(table)
		return slices.Contains(tables, table) || dropped != "" && schema == dropped
	}
}

// survives reports whether a table is still a possible copy after a statement, and adds the steps
// of a swap to e.
func (w *Watcher) survives(name string, c *tableCopy, s *ddl.Statement, changed func(string) bool, e *Effect) bool {
	if !changed(name) && !changed(c.original) {
		return true
	}

	retired := w.newName(s, c.original)

	switch {
	case s.Constrained != "" || len(s.Discard) > 0:
		// The tools copy with INSERT IGNORE, which drops the rows that violate a constraint.
		return false

	case s.Verb == ddl.Alter && w.normalize(s.Altered) == name:
		return !changed(c.original) && c.addChange(s.Change)

	case !c.maySwapIn(s), s.Change != nil:
		return false

	case w.newName(s, name) == c.original:
		if e.Swapped == nil {
			e.Swapped = map[string][]*ddl.TableChange{}
		}
		e.Swapped[c.original] = c.changes
		if retired != "" {
			e.Shadows = append(e.Shadows, retired)
		}
		return false

	case changed(name) || c.awaited || !w.vacates(s, c.original):
		return false
	}

	c.awaited = true
	e.Vacated = append(e.Vacated, c.original)
	if c.byGhost && retired != "" {
		e.Shadows = append(e.Shadows, retired)
	}
	return true
}

// addChange reports whether the tools still copy every value after a change of the copy. They match
// columns by name, and only CHANGE is known to make all of them follow a new name.
func (c *tableCopy) addChange(change *ddl.TableChange) bool {
	if change == nil {
		return true
	}

	c.changes = append(c.changes, change)
	isRenameColumn := func(clause ddl.ColumnChange) bool { return clause.New != "" && clause.Type == nil }
	return len(c.changes) <= maxChanges && !slices.ContainsFunc(change.Columns, isRenameColumn)
}

// newName returns the name that a statement gives to a table, or "".
func (w *Watcher) newName(s *ddl.Statement, table string) string {
	for i, old := range s.Old {
		if w.normalize(old) == table {
			return w.normalize(s.Tables[i])
		}
	}

	return ""
}

// vacates reports whether a statement leaves no table of some name.
func (w *Watcher) vacates(s *ddl.Statement, table string) bool {
	named := func(other string) bool { return w.normalize(other) == table }
	return slices.ContainsFunc(slices.Concat(s.Old, s.Dropped), named) && !slices.ContainsFunc(s.Tables, named)
}

// addCopy begins to follow the table of a CREATE TABLE.
func (w *Watcher) addCopy(s *ddl.Statement, e *Effect) {
	name := w.normalize(s.Tables[0])

	c := &tableCopy{like: w.normalize(s.Like)}
	if s.ByGhost {
		c.byGhost = true
		c.original = c.like
		e.Shadows = append(e.Shadows, name)
	}

	if len(w.copies) >= maxCopies {
		maps.DeleteFunc(w.copies, func(_ string, c *tableCopy) bool { return c.original == "" })
	}
	if len(w.copies) < maxCopies {
		w.copies[name] = c
	}
}

// claimForSpirit handles the CREATE TABLE of Spirit's checkpoint table, which follows that of the
// copy, and precedes the copy's rows.
func (w *Watcher) claimForSpirit(s *ddl.Statement, e *Effect) {
	original := w.normalize(s.SpiritFor)
	schema, table := source.SplitName(original)
	name := source.FullName(schema, "_"+table+"_new")

	if c := w.copies[name]; c != nil && c.original == "" && c.like == original {
		c.original = original
		c.bySpirit = true
		e.Shadows = append(e.Shadows, name, w.normalize(s.Tables[0]))
	}
}

// observeTrigger handles CREATE TRIGGER and DROP TRIGGER. Either ends a trigger of that name.
func (w *Watcher) observeTrigger(t *ddl.Trigger) (e Effect) {
	table := w.normalize(t.Table)
	maps.DeleteFunc(w.copies, func(_ string, c *tableCopy) bool { return c.hasTrigger(t.Name) })

	name := w.normalize(t.Target)
	c := w.copies[name]
	_, short := source.SplitName(t.Name)
	byTool := strings.HasPrefix(short, "pt_osc_") || strings.HasPrefix(short, "lhmt_")
	if c == nil || !byTool || t.After == "" || c.original != "" && c.original != table {
		return e
	}

	if c.triggers == nil {
		c.triggers = map[string]string{}
	}
	c.original = table
	c.triggers[t.After] = t.Name
	return Effect{Shadows: []string{name}}
}

func (c *tableCopy) hasTrigger(name string) bool {
	for _, own := range c.triggers {
		if strings.EqualFold(own, name) {
			return true
		}
	}

	return false
}
