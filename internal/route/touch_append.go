package route

import (
	"bytes"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// touchPlan holds the touches of a rule, applied to one table.
type touchPlan struct {
	described *map[string]source.Description // from which it was made
	all       []touch
}

// touch is a Touch applied to one table.
type touch struct {
	table     string
	columns   []int // of the changed row, which name the touched rows
	changed   []int // of the changed row: an update that changes none of them touches nothing
	where     condition
	condition bool // where is a Touch.Where
	onward    bool // the touched table touches others

	// Set if the message can be made from the changed row alone: the plan of the touched table, and what its columns are made of.
	direct *plan
	cells  []cell
	row    []source.Value
}

// cell is a column of a touched row.
type cell struct {
	column int         // of the changed row
	kind   source.Kind // that an integer gets; 0: it keeps its own
}

// Describe sets the definitions of the tables that take part in touches. A table that is missing in them is touched by a lookup.
func (r *Router) Describe(tables map[string]source.Description) { r.described.Store(&tables) }

// Outdated reports whether the tables may have changed since its last call. It is to be called before the database is asked for
// them: a change that comes meanwhile may be missing in the answer.
func (r *Router) Outdated() bool { return r.outdated.Swap(false) }

// AppendTouched appends only the messages of the rows that a change touches.
func (r *Router) AppendTouched(dst []kafkasync.Message, buf *Buffer, c *source.Change) ([]kafkasync.Message, error) {
	p, err := buf.plan(r, c.Table)
	if err != nil {
		return dst, err
	}
	if err := p.fits(c); err != nil {
		return dst, err
	}
	return p.appendTouched(dst, buf, c)
}

func (p *plan) appendTouched(dst []kafkasync.Message, buf *Buffer, c *source.Change) ([]kafkasync.Message, error) {
	if described := p.router.described.Load(); p.touches == nil || p.touches.described != described {
		p.touches = p.planTouches(described)
	}
	before := len(dst)
	var err error
	for i := range p.touches.all {
		t := &p.touches.all[i]
		if len(t.changed) > 0 && c.Op == kafkasync.Updated && c.Old != nil && !c.Concealed && !differ(c, t.changed) && !differ(c, t.columns) {
			continue
		}
		switch c.Op {
		case kafkasync.Created, kafkasync.Updated:
			if c.Op == kafkasync.Updated && c.Old == nil && p.table.LacksOld {
				buf.Lookups.Add(Lookup{Table: t.table})
			}
			dst, err = t.append(dst, buf, c, c.New, c.Old)
			if err == nil && c.Old != nil && differ(c, t.columns) {
				dst, err = t.append(dst, buf, c, c.Old, nil)
			}
		case kafkasync.Deleted:
			dst, err = t.append(dst, buf, c, c.Old, nil)
		case kafkasync.Truncated:
			buf.Lookups.Add(Lookup{Table: t.table})
		default: // the row has not changed
		}
		if err != nil {
			return dst[:before], err
		}
	}
	return dst, nil
}

// differ reports whether an update changed one of the columns. A column whose old value the log does not hold counts as changed.
func differ(c *source.Change, columns []int) bool {
	return slices.ContainsFunc(columns, func(i int) bool {
		is := pick(i, c.New, c.Old)
		return c.Old[i].Kind != is.Kind || !bytes.Equal(c.Old[i].Bytes, is.Bytes)
	})
}

// append appends the message of the touched row, or adds a lookup for it. Columns that are absent in row are taken from rest.
func (t *touch) append(dst []kafkasync.Message, buf *Buffer, c *source.Change, row, rest []source.Value) ([]kafkasync.Message, error) {
	for _, i := range t.columns {
		switch pick(i, row, rest).Kind {
		case source.Null:
			if !t.condition { // no column equals NULL, but a condition may hold all the same: id IN ($seller, $renter)
				return dst, nil
			}
		case source.Absent: // the log does not tell which rows are touched
			buf.Lookups.Add(Lookup{Table: t.table})
			return dst, nil
		default:
		}
	}
	if t.direct == nil {
		t.lookUp(buf, row, rest, false)
		return dst, nil
	}
	for i, from := range t.cells {
		t.row[i] = *pick(from.column, row, rest)
		if from.kind != 0 {
			t.row[i].Kind = from.kind
		}
	}
	at := len(buf.bytes)
	dst, err := t.direct.append(dst, buf, c, kafkasync.Updated, t.row, nil)
	if err != nil {
		return dst, err
	}
	if t.onward {
		t.lookUp(buf, row, rest, true)
	}
	if last := len(dst) - 1; !buf.recent.add(&dst[last]) {
		buf.bytes = buf.bytes[:at]
		return dst[:last], nil
	}
	return dst, nil
}

// lookUp adds a lookup of the rows that a row touches, if there can be any.
func (t *touch) lookUp(buf *Buffer, row, rest []source.Value, through bool) {
	if where, possible := t.where.of(row, rest); possible {
		buf.Lookups.Add(Lookup{Table: t.table, Where: where, Through: through})
	}
}

// planTouches applies the touches of the plan's rule to its table.
func (p *plan) planTouches(described *map[string]source.Description) *touchPlan {
	made := &touchPlan{described: described}
	var tables map[string]source.Description
	if described != nil {
		tables = *described
	}
	for i := range p.rule.Touches {
		given := &p.rule.Touches[i]
		t := touch{table: given.Table, condition: given.Where != ""}
		t.where = newCondition(given, p.table.Columns, tables[p.table.Name].Padded, tables[given.Table].Forms, p.router.enc.MySQL)
		for _, name := range given.sources() {
			t.columns = append(t.columns, slices.Index(p.table.Columns, name))
		}
		for _, name := range given.Changed {
			t.changed = append(t.changed, slices.Index(p.table.Columns, name))
		}
		if touched := p.router.find(given.Table); touched != nil {
			t.onward = len(touched.Touches) > 0
		}
		if given.Where == "" && described != nil {
			p.planDirect(&t, given, tables)
		}
		made.all = append(made.all, t)
	}
	return made
}

// planDirect plans to make the messages of the touched table without a lookup. That is possible if the changed row has all columns of these
// messages, and each is printed like that of the touched table. Else t stays as it is.
func (p *plan) planDirect(t *touch, given *Touch, described map[string]source.Description) {
	own, parent := described[p.table.Name], described[t.table]
	rule := p.router.find(t.table)
	key, payload, err := rule.choose(t.table, parent.Columns, parent.PrimaryKey)
	if err != nil {
		return // the touched table cannot be published, which its source reports
	}
	topic, err := p.router.topicTouched(t.table, rule)
	if err != nil {
		return // as above
	}
	if why, _ := p.router.indirect(given, own, parent); why != "" {
		return
	}
	table := &source.Table{Name: t.table, Columns: keyThenPayload(key, payload), PrimaryKey: parent.PrimaryKey}
	var cells []cell
	for _, name := range table.Columns {
		at := slices.IndexFunc(given.Columns, func(c Column) bool { return c.Name == name })
		cells = append(cells, cell{column: slices.Index(p.table.Columns, given.Columns[at].Source), kind: integerKind(parent.Forms[name])})
	}
	direct := p.router.planOf(table, rule, topic, key, payload)
	if direct.useFormat(payload, parent.Types) != nil {
		return // the lookup reports it, and is tried again
	}
	t.direct, t.cells, t.row = direct, cells, make([]source.Value, len(cells))
}
