package route

import (
	"bytes"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// touchPlan says which rows of other tables a change to one table republishes.
type touchPlan struct {
	described *map[string]source.Description // the definitions that the plan is based on
	all       []touchRulePlan
}

// touchRulePlan is one touch rule, such as "a changed variant republishes its product", with the
// column names resolved to indexes in the changed table's rows.
type touchRulePlan struct {
	table          string
	columns        []int // the changed row's columns that select the rows to republish
	changed        []int // see TouchRule.Changed
	where          whereTemplate
	hasCustomWhere bool // the rule has a custom SQL condition (TouchRule.Where)
	chained        bool // the target table has touch rules of its own

	// These fields are set if the parent row can be republished from the changed row's values,
	// without a query. direct is the message layout of the parent table, and parentColumns says
	// where each column value of the parent row comes from.
	direct        *tableMessageLayout
	parentColumns []parentColumnSource
	row           []source.Value
}

// parentColumnSource says which column of the changed row supplies one column of the republished
// parent row.
type parentColumnSource struct {
	column int         // of the changed row
	kind   source.Kind // the kind for an integer; 0: keep the value's kind
}

// SetTableDefinitions gives the router the definitions of the tables that take part in touches. The
// router needs them to build a parent row's message from the changed child row. If a definition is
// missing, the parent rows are queried from the database instead.
func (r *Router) SetTableDefinitions(tables map[string]source.Description) {
	for former, table := range r.currentNames().Former {
		if d, isDescribed := tables[table]; isDescribed {
			tables[former] = d
		}
	}
	r.described.Store(&tables)
}

// ReadAndClearSchemaChanged reports whether a table that takes part in touches may have been
// altered since the last call. If so, the caller must fetch the table definitions again.
//
// Call it before the fetch, not after. The fetch may miss a concurrent schema change, which the
// next call must still report.
func (r *Router) ReadAndClearSchemaChanged() bool { return r.outdated.Swap(false) }

// AppendTouchMessages appends the messages for the rows that a change republishes in other tables,
// such as the changed row's parent. Unlike Append, it appends none for the changed row itself.
func (r *Router) AppendTouchMessages(dst []kafkasync.Message, buf *Buffer, c *source.Change) ([]kafkasync.Message, error) {
	p, err := buf.messageLayoutFor(r, c.Table)
	if err != nil {
		return dst, err
	}
	if err := p.validateChange(c); err != nil {
		return dst, err
	}

	return r.appendTouchMessages(dst, buf, p, c)
}

func (r *Router) appendTouchMessages(
	dst []kafkasync.Message, buf *Buffer, p *tableMessageLayout, c *source.Change,
) ([]kafkasync.Message, error) {
	if described := r.described.Load(); p.touch == nil || p.touch.described != described {
		p.touch = r.buildTouchPlan(p, described)
	}

	before := len(dst)
	var err error
	for i := range p.touch.all {
		t := &p.touch.all[i]
		canCompare := c.Op == kafkasync.Updated && c.Old != nil && !c.Concealed
		if canCompare && len(t.changed) > 0 && !anyColumnChanged(c, t.changed) && !anyColumnChanged(c, t.columns) {
			continue
		}

		switch c.Op {
		case kafkasync.Created, kafkasync.Updated:
			if c.Op == kafkasync.Updated && c.Old == nil && p.table.LacksOld {
				buf.TouchQueries.Add(TouchQuery{Table: t.table})
			}
			dst, err = t.appendParentMessageOrQuery(dst, buf, c, c.New, c.Old)
			if err == nil && c.Old != nil && anyColumnChanged(c, t.columns) {
				dst, err = t.appendParentMessageOrQuery(dst, buf, c, c.Old, nil)
			}
		case kafkasync.Deleted:
			dst, err = t.appendParentMessageOrQuery(dst, buf, c, c.Old, nil)
		case kafkasync.Truncated:
			buf.TouchQueries.Add(TouchQuery{Table: t.table})
		default: // the row has not changed
		}
		if err != nil {
			return dst[:before], err
		}
	}
	return dst, nil
}

// anyColumnChanged reports whether an update changed one of the columns. A column whose old value
// is missing from the WAL or binlog counts as changed.
func anyColumnChanged(c *source.Change, columns []int) bool {
	return slices.ContainsFunc(columns, func(i int) bool {
		is := columnValueOrFallback(i, c.New, c.Old)
		return c.Old[i].Kind != is.Kind || !bytes.Equal(c.Old[i].Bytes, is.Bytes)
	})
}

// appendParentMessageOrQuery appends a message that republishes the parent of the changed row. If
// the rows to republish must be read from the database, it adds a query to buf instead. Columns
// that are absent in row are taken from fallback.
func (t *touchRulePlan) appendParentMessageOrQuery(
	dst []kafkasync.Message, buf *Buffer, c *source.Change, row, fallback []source.Value,
) ([]kafkasync.Message, error) {
	for _, i := range t.columns {
		switch columnValueOrFallback(i, row, fallback).Kind {
		case source.Null:
			if !t.hasCustomWhere {
				// A NULL foreign key refers to no row, so there is nothing to republish. This does
				// not apply to a custom WHERE condition: "id IN ($seller, $renter)" still matches
				// the seller if the renter is NULL.
				return dst, nil
			}
		case source.Absent: // the affected rows are unknown, so republish all rows
			buf.TouchQueries.Add(TouchQuery{Table: t.table})
			return dst, nil
		default:
		}
	}

	if t.direct == nil {
		t.addTouchQuery(buf, row, fallback, false)
		return dst, nil
	}

	for i, from := range t.parentColumns {
		t.row[i] = *columnValueOrFallback(from.column, row, fallback)
		if from.kind != 0 {
			t.row[i].Kind = from.kind
		}
	}

	dst, err := t.direct.appendUpdateOnce(dst, buf, c, t.row)
	if err != nil {
		return dst, err
	}
	if t.chained {
		t.addTouchQuery(buf, row, fallback, true)
	}
	return dst, nil
}

// addTouchQuery adds a query to buf that selects the rows of t.table that a changed
// row affects, such as the products of a renamed category. It adds nothing if no row can match.
//
// Set alreadyPublished if the selected rows already have their messages. They are then read only to
// find the rows that they affect in turn.
func (t *touchRulePlan) addTouchQuery(buf *Buffer, row, fallback []source.Value, alreadyPublished bool) {
	if where, possible := t.where.renderWithRowValues(row, fallback); possible {
		buf.TouchQueries.Add(TouchQuery{Table: t.table, Where: where, Through: alreadyPublished})
	}
}

// buildTouchPlan prepares the table's touch rules, by which its changes republish rows
// of other tables. It resolves the column names in the rules to indexes.
func (r *Router) buildTouchPlan(p *tableMessageLayout, described *map[string]source.Description) *touchPlan {
	var tables map[string]source.Description
	if described != nil {
		tables = *described
	}

	result := &touchPlan{described: described}
	for i := range p.rule.Touches {
		given := &p.rule.Touches[i]
		t := touchRulePlan{table: r.NameOfTouched(given.Table), hasCustomWhere: given.Where != ""}
		t.where = newWhereTemplate(given, p.table.Columns, tables[p.table.Name].Padded, tables[given.Table].Forms, p.enc.MySQL)
		t.columns = p.columnIndexes(given.joinColumnsOfChangedRow())
		t.changed = p.columnIndexes(given.Changed)

		if touched := r.findRule(t.table); touched != nil {
			t.chained = len(touched.Touches) > 0
		}
		if given.Where == "" && described != nil {
			r.prepareParentMessage(p, &t, given, tables)
		}

		result.all = append(result.all, t)
	}
	return result
}

// prepareParentMessage prepares t to republish a parent row from the values of the changed
// child row, without querying the database. The child row must contain every column of the parent's
// message key and payload, each in the same text format as in the parent table. Otherwise t is left
// unchanged.
func (r *Router) prepareParentMessage(p *tableMessageLayout, t *touchRulePlan, given *TouchRule, described map[string]source.Description) {
	own := described[p.table.Name]
	parent := described[t.table]

	direct, payload, err := r.layoutFromDefinition(t.table, r.findRule(t.table), parent)
	if err != nil {
		return // the parent table cannot be published; the source reports why
	}
	if why, _ := r.whyParentNeedsQuery(given, own, parent); why != "" {
		return
	}

	var cells []parentColumnSource
	for _, name := range direct.table.Columns {
		at := slices.IndexFunc(given.Columns, func(c Column) bool { return c.Name == name })
		column := slices.Index(p.table.Columns, given.Columns[at].Source)
		cells = append(cells, parentColumnSource{column: column, kind: integerKindOf(parent.Forms[name])})
	}

	if r.initEncoder(direct, payload, parent.Types) != nil {
		return // the touch backfill reports the error, and retries
	}

	t.direct = direct
	t.parentColumns = cells
	t.row = make([]source.Value, len(cells))
}
