package route

import (
	"bytes"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// touchPlan says which related rows (see Touch) a change to one table republishes.
type touchPlan struct {
	described *map[string]source.Description // the definitions that the plan is based on
	all       []relatedRowPlan
}

// relatedRowPlan is a related-row rule (Touch) with its column names resolved for one changed
// table.
type relatedRowPlan struct {
	table     string
	columns   []int // the changed row's columns that identify the touched rows
	changed   []int // see Touch.Changed
	where     whereTemplate
	condition bool // where is a Touch.Where
	chained   bool // the touched table touches others

	// These fields are set if the related row's message can be built from the changed row alone.
	// direct is the message layout of the related table, and cells says where its column values
	// come from.
	direct *tableMessagePlan
	cells  []cell
	row    []source.Value
}

// cell says where one column of a related row gets its value.
type cell struct {
	column int         // of the changed row
	kind   source.Kind // the kind for an integer; 0: keep the value's kind
}

// Describe sets the definitions of the tables on both sides of related-row rules (see Touch). If a
// table's definition is missing, its related rows are queried from the database.
func (r *Router) Describe(tables map[string]source.Description) { r.described.Store(&tables) }

// ReadAndClearSchemaChanged reports whether the described tables may have been altered since the
// last call. Call it before querying their definitions, because the result may miss a schema change
// that happens during the query.
func (r *Router) ReadAndClearSchemaChanged() bool { return r.outdated.Swap(false) }

// AppendRelatedRows appends only the messages of the changed row's related rows (see Touch).
func (r *Router) AppendRelatedRows(dst []kafkasync.Message, buf *Buffer, c *source.Change) ([]kafkasync.Message, error) {
	p, err := buf.messagePlanFor(r, c.Table)
	if err != nil {
		return dst, err
	}
	if err := p.validateChange(c); err != nil {
		return dst, err
	}
	return p.appendRelatedRows(dst, buf, c)
}

func (p *tableMessagePlan) appendRelatedRows(dst []kafkasync.Message, buf *Buffer, c *source.Change) ([]kafkasync.Message, error) {
	if described := p.router.described.Load(); p.touches == nil || p.touches.described != described {
		p.touches = p.planRelatedRows(described)
	}
	before := len(dst)
	var err error
	for i := range p.touches.all {
		t := &p.touches.all[i]
		if len(t.changed) > 0 && c.Op == kafkasync.Updated && c.Old != nil && !c.Concealed && !anyColumnChanged(c, t.changed) && !anyColumnChanged(c, t.columns) {
			continue
		}
		switch c.Op {
		case kafkasync.Created, kafkasync.Updated:
			if c.Op == kafkasync.Updated && c.Old == nil && p.table.LacksOld {
				buf.TouchQueries.Add(RelatedRowQuery{Table: t.table})
			}
			dst, err = t.appendRelatedRow(dst, buf, c, c.New, c.Old)
			if err == nil && c.Old != nil && anyColumnChanged(c, t.columns) {
				dst, err = t.appendRelatedRow(dst, buf, c, c.Old, nil)
			}
		case kafkasync.Deleted:
			dst, err = t.appendRelatedRow(dst, buf, c, c.Old, nil)
		case kafkasync.Truncated:
			buf.TouchQueries.Add(RelatedRowQuery{Table: t.table})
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

// appendRelatedRow appends the message of the related row, or adds a query for that row to buf.
// Columns that are absent in row are taken from rest.
func (t *relatedRowPlan) appendRelatedRow(dst []kafkasync.Message, buf *Buffer, c *source.Change, row, rest []source.Value) ([]kafkasync.Message, error) {
	for _, i := range t.columns {
		switch columnValueOrFallback(i, row, rest).Kind {
		case source.Null:
			if !t.condition {
				// No column equals NULL. But a where condition may still match, as in id IN
				// ($seller, $renter).
				return dst, nil
			}
		case source.Absent: // the touched rows are unknown, so select all
			buf.TouchQueries.Add(RelatedRowQuery{Table: t.table})
			return dst, nil
		default:
		}
	}
	if t.direct == nil {
		t.addRelatedRowsQuery(buf, row, rest, false)
		return dst, nil
	}
	for i, from := range t.cells {
		t.row[i] = *columnValueOrFallback(from.column, row, rest)
		if from.kind != 0 {
			t.row[i].Kind = from.kind
		}
	}
	at := len(buf.bytes)
	dst, err := t.direct.appendRowMessage(dst, buf, c, kafkasync.Updated, t.row, nil)
	if err != nil {
		return dst, err
	}
	if t.chained {
		t.addRelatedRowsQuery(buf, row, rest, true)
	}
	if last := len(dst) - 1; !buf.recent.addIfNew(&dst[last]) {
		buf.bytes = buf.bytes[:at]
		return dst[:last], nil
	}
	return dst, nil
}

// addRelatedRowsQuery adds to buf a query for the rows related to row, unless no row can match.
func (t *relatedRowPlan) addRelatedRowsQuery(buf *Buffer, row, rest []source.Value, through bool) {
	if where, possible := t.where.sqlForChangedRow(row, rest); possible {
		buf.TouchQueries.Add(RelatedRowQuery{Table: t.table, Where: where, Through: through})
	}
}

// planRelatedRows resolves the table's related-row rules (see Touch) against its columns.
func (p *tableMessagePlan) planRelatedRows(described *map[string]source.Description) *touchPlan {
	result := &touchPlan{described: described}
	var tables map[string]source.Description
	if described != nil {
		tables = *described
	}
	for i := range p.rule.Touches {
		given := &p.rule.Touches[i]
		t := relatedRowPlan{table: given.Table, condition: given.Where != ""}
		t.where = newWhereTemplate(given, p.table.Columns, tables[p.table.Name].Padded, tables[given.Table].Forms, p.router.enc.MySQL)
		for _, name := range given.columnsIdentifyingRelatedRows() {
			t.columns = append(t.columns, slices.Index(p.table.Columns, name))
		}
		for _, name := range given.Changed {
			t.changed = append(t.changed, slices.Index(p.table.Columns, name))
		}
		if touched := p.router.findRule(given.Table); touched != nil {
			t.chained = len(touched.Touches) > 0
		}
		if given.Where == "" && described != nil {
			p.planRelatedRowFromChange(&t, given, tables)
		}
		result.all = append(result.all, t)
	}
	return result
}

// planRelatedRowFromChange prepares t to build the related table's messages without querying the
// database. That is possible if the changed row has all columns of these messages, each formatted
// as in the related table. Otherwise t is left unchanged.
func (p *tableMessagePlan) planRelatedRowFromChange(t *relatedRowPlan, given *Touch, described map[string]source.Description) {
	own, parent := described[p.table.Name], described[t.table]
	rule := p.router.findRule(t.table)
	key, payload, err := rule.chooseKeyAndPayload(t.table, parent.Columns, parent.PrimaryKey)
	if err != nil {
		return // the touched table cannot be published, which its source reports
	}
	topic, err := p.router.topicWithoutClaiming(t.table, rule)
	if err != nil {
		return // as above
	}
	if why, _ := p.router.whyRelatedRowNeedsQuery(given, own, parent); why != "" {
		return
	}
	table := &source.Table{Name: t.table, Columns: keyAndPayloadColumns(key, payload), PrimaryKey: parent.PrimaryKey}
	var cells []cell
	for _, name := range table.Columns {
		at := slices.IndexFunc(given.Columns, func(c Column) bool { return c.Name == name })
		cells = append(cells, cell{column: slices.Index(p.table.Columns, given.Columns[at].Source), kind: integerKind(parent.Forms[name])})
	}
	direct := p.router.buildMessagePlan(table, rule, topic, key, payload)
	if direct.initEncoder(payload, parent.Types) != nil {
		return // the backfill of the touched rows reports the error, and retries
	}
	t.direct, t.cells, t.row = direct, cells, make([]source.Value, len(cells))
}
