package route

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// This file builds the header `changes` for the columns under a rule's `track`. The header never
// holds a guess. A column whose change is not known is left out, and noted in the Buffer.

// The limits of the header. They keep a message well below Kafka's default limit of 1 MB.
const (
	MaxTrackedValueBytes = 128 << 10 // before it is encoded
	MaxChangesBytes      = 512 << 10 // the whole header
)

// UnknownChange says why a message lacks the change of a tracked column.
type UnknownChange struct {
	Cause string
	// IsByDefinition is set if the source takes the column for one of Table.OldUnlogged.
	IsByDefinition bool
}

// trackedColumn is a column under `track`. Its index is -1 if the table lacks it.
type trackedColumn struct {
	field

	source        string
	null          source.Value // in place of a row that does not exist
	isOldUnlogged bool
	isLossy       bool
}

// obstacle says why the change of a column cannot be published. It completes a sentence.
type obstacle string

const (
	noObstacle  obstacle = ""
	noColumn    obstacle = "is not in the WAL or binlog"
	noValue     obstacle = "has a change whose old or new value is not in the WAL or binlog"
	noDecoding  obstacle = "has a value that cannot be decoded"
	tooLarge    obstacle = "has a value that is too large"
	tooLargeAll obstacle = "does not fit into a message beside the other tracked columns"
)

// TrackedColumns implements source.TableRules.
func (r *Router) TrackedColumns(table string) []string {
	rules := r.rulesOf(table)
	for _, family := range r.ancestorsOf(table) {
		rules = append(rules, r.findRule(family.Parent))
	}

	var columns []string
	for _, rule := range rules {
		columns = append(columns, rule.Track...)
	}
	return slicesx.Distinct(columns)
}

// TablesPublishedAs returns the tables of the database whose changes have a name in their messages.
func (r *Router) TablesPublishedAs(name string) []string {
	if table := r.currentNames().Former[name]; table != "" {
		return []string{table}
	}

	tables := []string{name}
	if family := r.FamilyOf(name); family != nil {
		for _, child := range family.Children {
			if !child.Excluded {
				tables = append(tables, child.Name)
			}
		}
	}
	return tables
}

func trackedColumnsOf(table *source.Table, names []string) []trackedColumn {
	return slicesx.Map(names, func(name string) trackedColumn {
		return trackedColumn{
			field:         newField(name, slices.Index(table.Columns, name)),
			source:        name,
			null:          source.Value{Kind: source.Null},
			isOldUnlogged: slices.Contains(table.OldUnlogged, name),
			isLossy:       slices.Contains(table.Lossy, name),
		}
	})
}

// transition is what one message reports of a change.
type transition struct {
	op       kafkasync.Op // Created, Updated or Deleted; 0 if there is nothing to report
	old, now []source.Value
}

// transitionOf returns what a message with some operation reports. A changed key has two messages.
func transitionOf(c *source.Change, op kafkasync.Op) transition {
	t := transition{op, c.Old, c.New}

	switch {
	case c.Place == "" || op == kafkasync.Refreshed || op == kafkasync.Truncated:
		return transition{}
	case c.Effect != nil && c.Effect.IsNone():
		return transition{}
	case c.Effect != nil:
		t.old, t.now = c.Effect.Old, c.Effect.New
	case c.History && (c.Op != kafkasync.Updated || op == kafkasync.Created): // only a past version
		return transition{}
	case c.History:
		t.op = kafkasync.Deleted
	}
	return t
}

// setChanges sets the header `changes` of a change's message.
func (l *tableMessageLayout) setChanges(m *kafkasync.Message, buf *Buffer, c *source.Change) {
	t := transitionOf(c, m.Op)
	if t.op == 0 {
		return
	}

	at := len(buf.bytes)
	for i := range l.tracked {
		column := &l.tracked[i]

		was, is, why := column.valuesIn(&t)
		if why == noObstacle && was != nil {
			why = l.appendChange(buf, at, column, was, is)
		}
		if why != noObstacle {
			buf.noteUnknown(l.table.Name, column, why)
		}
	}

	if len(buf.bytes) > at {
		buf.bytes[at] = '{' // in place of the first comma
		buf.bytes = append(buf.bytes, '}')
		m.Changes = buf.bytesFromOffset(at)
	}
}

// valuesIn returns a column's old and new value, or nil for both if they are the same.
func (c *trackedColumn) valuesIn(t *transition) (was, is *source.Value, _ obstacle) {
	if c.column < 0 {
		return nil, nil, noColumn
	}

	// Postgres omits the old row if no column of the replica identity has changed.
	if t.op == kafkasync.Updated && t.old == nil {
		if c.isOldUnlogged || t.now[c.column].Kind == source.Absent {
			return nil, nil, noValue
		}
		return nil, nil, noObstacle
	}

	was, is = &c.null, &c.null
	if t.op != kafkasync.Created {
		was = &t.old[c.column]
	}
	if t.op != kafkasync.Deleted {
		is = columnValueOrFallback(c.column, t.now, t.old)
	}

	// A partition may send NULL for a column that it does not log.
	isFalseNull := c.isOldUnlogged && t.op != kafkasync.Created && was.Kind == source.Null

	switch {
	case was.Kind == source.Absent || is.Kind == source.Absent || isFalseNull:
		return nil, nil, noValue
	case was.Kind == source.Undecoded && len(was.Bytes) == 0:
		return nil, nil, noDecoding
	case was.Equal(*is):
		return nil, nil, noObstacle
	case c.isLossy:
		return nil, nil, noDecoding
	case max(len(was.Bytes), len(is.Bytes)) > MaxTrackedValueBytes:
		return nil, nil, tooLarge
	}
	return was, is, noObstacle
}

// appendChange appends a comma and "column":[was,is] to the header that begins at an offset.
func (l *tableMessageLayout) appendChange(buf *Buffer, header int, column *trackedColumn, was, is *source.Value) obstacle {
	out := append(append(buf.bytes, ','), column.name...)

	out, oldProblem := appendJSON(append(out, '['), was, l.enc)
	out, newProblem := appendJSON(append(out, ','), is, l.enc)
	out = append(out, ']')

	switch {
	case oldProblem != "" || newProblem != "":
		return noDecoding
	case len(out)-header >= MaxChangesBytes:
		return tooLargeAll
	}

	buf.bytes = out
	return noObstacle
}

// noteUnknown keeps the first cause of each table.
func (b *Buffer) noteUnknown(table string, column *trackedColumn, why obstacle) {
	if _, isNoted := b.Unknown[table]; isNoted {
		return
	}

	cause := fmt.Sprintf("the tracked column %q %s", column.source, why)
	if why == tooLarge {
		cause += ": the limit is " + human.Size(MaxTrackedValueBytes)
	}

	if b.Unknown == nil {
		b.Unknown = map[string]UnknownChange{}
	}
	b.Unknown[table] = UnknownChange{Cause: cause, IsByDefinition: column.isOldUnlogged}
}
