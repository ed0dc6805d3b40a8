package mysql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// definition is a table as the log describes it before its rows, in a table map.
type definition struct {
	name   string        // "" if it is not captured
	table  *source.Table // nil: its rows are passed over
	layout *rows.Layout
	key    []int // places in the table's columns of the message's key
	// fromCatalog means that the catalog describes the table, at least in part. It may be newer than the rows.
	fromCatalog bool
	unfit       error // why the table is left out
}

// tables holds the definitions of the tables in the log. A table map precedes the rows of each statement. Nearly always
// it equals an earlier one, whose definition is found by these bytes.
type tables struct {
	mariaDB  bool
	selector source.Selector
	catalog  catalog
	register register

	format []byte // the format description of the file that is read
	parser *replication.BinlogParser
	parsed int // table maps that the parser remembers

	known     map[string]*definition // by the bytes that describe it
	open      map[uint64]*definition // by the number that rows name it with, until the statement ends
	published map[string]*source.Table
}

// register learns of each captured table whose rows are in the log, and whether they can be published.
type register interface {
	// rekeyed means that its rows have other ids than those before.
	seen(ctx context.Context, table string, rekeyed bool) error
	omit(ctx context.Context, table string, why error) error
	// guessed is called if the log does not describe a table. known is where the log ended after the catalog was asked.
	// substitute means that the table has no primary key, but another unique index.
	guessed(table string, substitute bool, known end)
}

// catalog describes tables as far as the log does not. It is asked once per schema change.
type catalog interface {
	describe(ctx context.Context, schema, table string) (*rows.TableInfo, error)
	describeAsOf(ctx context.Context, schema, table string) (*rows.TableInfo, *end, error)
	sideEffect(ctx context.Context, table string, temporary bool) (why string, err error)
}

// sizeOffset is where an event's header has its size, with the checksum.
const sizeOffset = 9

// maxKnown limits what is cached, since a server may have any number of tables.
const maxKnown = 4096

func newTables(mariaDB bool, selector source.Selector, c catalog, r register) *tables {
	t := &tables{mariaDB: mariaDB, selector: selector, catalog: c, register: r, open: map[uint64]*definition{}, published: map[string]*source.Table{}}
	t.forget()
	return t
}

// forget is called when a definition may have changed. The next table map describes the table anew; if it lacks the
// names of the columns, the catalog is asked again.
func (t *tables) forget() { t.known = map[string]*definition{} }

// forgetThose is forget for some of the captured tables.
func (t *tables) forgetThose(changed func(table string) bool) {
	maps.DeleteFunc(t.known, func(_ string, d *definition) bool { return changed(d.name) })
}

// begin stores the format description of a file. It is changed to say that events have no checksums, since the parser
// gets them without.
func (t *tables) begin(format []byte) error {
	if len(format) < events.AlgorithmOffset {
		return errors.New("decoding the binlog: the format description event is truncated")
	}
	t.format = slices.Clone(format)
	t.format[len(format)-events.AlgorithmOffset] = byte(replication.BINLOG_CHECKSUM_ALG_OFF)
	return t.renew()
}

// renew replaces the parser, which never forgets a table by itself.
func (t *tables) renew() error {
	flavour := MySQL
	if t.mariaDB {
		flavour = MariaDB
	}
	t.parser, t.parsed = replication.NewBinlogParser(), 0
	t.parser.SetFlavor(flavour)
	err := events.Guarded(func() error {
		_, err := t.parser.Parse(t.format)
		return err
	})
	if err != nil {
		return fmt.Errorf("reading the binlog's format description event: %w", err)
	}
	return nil
}

// describe reads a table map, and keeps its definition for the rows that follow.
func (t *tables) describe(ctx context.Context, e *events.Event) error {
	body := e.Body()
	const fixed = 8 // the number, and flags
	if len(body) < fixed {
		return errors.New("decoding the binlog: a table map event is truncated")
	}
	number := tableNumber(body)
	d, ok := t.known[string(body[fixed:])]
	if !ok {
		var err error
		if d, err = t.resolve(ctx, e); err != nil {
			return err
		}
		if len(t.known) >= maxKnown {
			t.forget()
		}
		t.known[string(body[fixed:])] = d
	}
	t.open[number] = d
	return nil
}

// tableNumber reads the number of a table, with which a table map and its rows begin, in 6 bytes.
func tableNumber(body []byte) uint64 {
	return uint64(binary.LittleEndian.Uint32(body)) | uint64(binary.LittleEndian.Uint16(body[4:]))<<32
}

// tableName reads the names in a table map. Each has its length before it, and ends with a zero.
func tableName(body []byte) (schema, table string, err error) {
	rest := body[8:]
	for _, name := range []*string{&schema, &table} {
		if len(rest) == 0 || len(rest) < int(rest[0])+2 {
			return "", "", errors.New("decoding the binlog: a table map event is truncated")
		}
		*name = string(rest[1 : 1+rest[0]])
		rest = rest[2+int(rest[0]):]
	}
	return schema, table, nil
}

// resolve makes the definition for a table map that is new, and tells the register of the table.
func (t *tables) resolve(ctx context.Context, e *events.Event) (*definition, error) {
	schema, table, err := tableName(e.Body())
	if err != nil {
		return nil, err
	}
	name := source.FullName(schema, table)
	if !t.selector.Captures(name) {
		return &definition{}, nil
	}
	d, err := t.read(ctx, e, schema, table)
	switch {
	case t.leavesOut(name, err):
		delete(t.published, name)
		return &definition{name: name, unfit: err}, t.register.omit(ctx, name, err)
	case err != nil || d.table == nil:
		return d, err
	}
	rekeyed := false
	if former := t.published[name]; former != nil && !slices.Equal(former.PrimaryKey, d.table.PrimaryKey) {
		if rekeyed, err = t.changesSubstitute(ctx, name, former.PrimaryKey); err != nil {
			return nil, err
		}
	}
	t.published[name] = d.table
	return d, t.register.seen(ctx, name, rekeyed)
}

// leavesOut reports whether a table is left out because of an error, while the others go on. It returns false if a rule
// names the table in full and correcting the configuration file would be enough: then the pipeline stops, and the rows
// can still be read afterwards.
func (t *tables) leavesOut(table string, err error) bool {
	var unfit *misfit
	if !errors.As(err, &unfit) {
		return false
	}
	rules, ok := t.selector.(findings.Rules)
	return !unfit.byFile || !ok || !slices.Contains(rules.Unmatched(nil), table)
}

// read makes the definition of a captured table from what the log and the catalog say. It returns a misfit if the table
// cannot be published.
func (t *tables) read(ctx context.Context, e *events.Event, schema, table string) (*definition, error) {
	name := source.FullName(schema, table)
	m, err := t.parse(e)
	if err != nil {
		return nil, fmt.Errorf("decoding the binlog: the table map event of %s: %w", name, err)
	}
	info, named, err := rows.TableInfoOf(m, t.mariaDB)
	if err != nil {
		return nil, err
	}
	complete := named && !info.NeedsCatalog()
	if !named {
		info, err = t.lookUp(ctx, m, schema, table)
	} else if !complete {
		err = t.clarify(ctx, info, schema, table)
	}
	if err != nil {
		return nil, err
	}
	if t.mariaDB && info.IsSequence() {
		return &definition{name: name}, nil // its one row is what NEXTVAL counts with
	}
	var lost error
	d, ordinals, err := t.define(info, name, func() (source.Definition, error) {
		now, err := t.catalog.describe(ctx, schema, table)
		if lost = err; err != nil || now == nil {
			return source.Definition{}, err
		}
		return now.Definition(), nil
	})
	if lost != nil {
		return nil, lost
	}
	if err != nil {
		return nil, err
	}
	if d.layout, err = rows.NewLayout(m, info, ordinals); err != nil {
		if !complete {
			return nil, undescribedFault(name, err.Error())
		}
		return nil, &misfit{&kafkasync.Fault{
			Class: kafkasync.Stop, What: "the rows of " + name + " cannot be read", Err: err, Risk: "the table's changes", Fix: "remove the column " +
				"that the error names from the table's rule, or change the column's definition",
		}, true}
	}
	d.table.Columns, d.table.Optional = source.WithObserved(t.selector, name, d.table.Columns, info.Definition().Columns)
	d.layout.Observe(info, d.table.Columns[len(ordinals):])
	d.fromCatalog, d.table.Types = !complete, d.layout.Types(info)
	if !named {
		d.table.Lossy = info.LossyLabels()
	}
	d.layout.Ignore(source.IgnoredColumns(t.selector, name, d.table.PrimaryKey))
	return d, nil
}

// fits returns a misfit if a table cannot be published as the catalog describes it now, also because it is gone.
func (t *tables) fits(ctx context.Context, name string) error {
	schema, table := source.SplitName(name)
	info, err := t.catalog.describe(ctx, schema, table)
	if err != nil {
		return err
	}
	if info == nil {
		return undescribedFault(name, "the table no longer exists")
	}
	_, err = t.currentDefinition(info, name)
	return err
}

// currentDefinition defines a table as it is now.
func (t *tables) currentDefinition(info *rows.TableInfo, name string) (*definition, error) {
	d, _, err := t.define(info, name, func() (source.Definition, error) { return info.Definition(), nil })
	if err != nil && info.Partial != nil {
		return nil, &misfit{err: info.Partial}
	}
	return d, err
}

// otherKey returns a primary key that differs from every other: no column has this name.
func otherKey() []string { return []string{"\x00"} }

// containsAny reports whether one of the columns is among the others. The server ignores the case of their names.
func containsAny(columns, others []string) bool {
	return slices.ContainsFunc(columns, func(column string) bool {
		return slices.ContainsFunc(others, func(other string) bool { return strings.EqualFold(column, other) })
	})
}

// changesIDs reports whether the messages of a table hold other columns than with its former primary key, and notes the
// new one for the next comparison. If the table cannot be seen, they may. A column among named is new, also if the former key
// had one of this name.
func (t *tables) changesIDs(ctx context.Context, name string, former, named []string) (bool, error) {
	schema, table := source.SplitName(name)
	info, err := t.catalog.describe(ctx, schema, table)
	if err != nil || info == nil {
		return true, err
	}
	return t.hasOtherIDs(info, name, former, named), nil
}

// changesSubstitute is changesIDs for a table whose key has other columns than before, without a statement that replaced the primary
// key. If the table has one, a column of it was renamed, and the ids are the same.
func (t *tables) changesSubstitute(ctx context.Context, name string, former []string) (bool, error) {
	schema, table := source.SplitName(name)
	info, err := t.catalog.describe(ctx, schema, table)
	if err != nil || info == nil || !info.Substitute {
		return false, err
	}
	return t.hasOtherIDs(info, name, former, nil), nil
}

func (t *tables) hasOtherIDs(info *rows.TableInfo, name string, former, named []string) bool {
	delete(t.published, name)
	if d, err := t.currentDefinition(info, name); err == nil {
		t.published[name] = d.table
	}
	now := info.Definition()
	if containsAny(now.PrimaryKey, named) {
		former = otherKey()
	}
	is, err := t.selector.Columns(name, now.Columns, now.PrimaryKey)
	if err != nil {
		return false // the table cannot be published, and is left out with a gap
	}
	was, err := t.selector.Columns(name, slices.Concat(now.Columns, former), former)
	return err == nil && !slices.Equal(was, is)
}

func (t *tables) parse(e *events.Event) (*replication.TableMapEvent, error) {
	if t.parser == nil {
		return nil, errors.New("the binlog does not begin with a format description event")
	}
	if t.parsed++; t.parsed > maxKnown {
		if err := t.renew(); err != nil {
			return nil, err
		}
	}
	raw := slices.Clone(e.Raw) // the parser's result shares its memory
	binary.LittleEndian.PutUint32(raw[sizeOffset:], uint32(len(raw)))
	var parsed *replication.BinlogEvent
	err := events.Guarded(func() (err error) {
		parsed, err = t.parser.Parse(raw)
		return err
	})
	if err != nil {
		return nil, err
	}
	m, ok := parsed.Event.(*replication.TableMapEvent)
	if !ok {
		return nil, fmt.Errorf("the event was decoded as %T instead of as a table map event", parsed.Event)
	}
	return m, rows.Mend(m, e.Body())
}

// define asks the selector which columns of a table are wanted. ordinals are their places in the log, -1 for a column
// that the log does not hold.
func (t *tables) define(info *rows.TableInfo, name string, today func() (source.Definition, error)) (d *definition, ordinals []int, err error) {
	logged := info.Definition()
	if err := claim(t.selector, name); err != nil {
		return nil, nil, &misfit{err: err}
	}
	wanted, primary, err := source.Choose(t.selector, name, logged, today)
	if err != nil {
		hasKey := len(t.selector.Key(name, logged.PrimaryKey)) > 0
		return nil, nil, &misfit{fmt.Errorf("choosing the columns of %s: %w", name, err), hasKey}
	}
	for _, want := range wanted {
		ordinals = append(ordinals, slices.Index(logged.Columns, want))
	}
	d = &definition{name: name, table: &source.Table{Name: name, Columns: wanted, PrimaryKey: primary}}
	for _, column := range t.selector.Key(name, primary) {
		if at := slices.Index(wanted, column); at >= 0 {
			d.key = append(d.key, at)
		}
	}
	return d, ordinals, nil
}

// byNumber returns the definition that rows belong to.
func (t *tables) byNumber(number uint64) (*definition, error) {
	d, ok := t.open[number]
	if !ok {
		return nil, fmt.Errorf("decoding the binlog: a rows event refers to table id %d, which has no table map event", number)
	}
	return d, nil
}

// described returns the captured tables that the log has described for the current statement; false if it has described none at all.
func (t *tables) described() (names []string, known bool) {
	for _, d := range t.open {
		if d.name != "" && !slices.Contains(names, d.name) {
			names = append(names, d.name)
		}
	}
	return names, len(t.open) > 0
}

// statementEnds forgets the numbers of a statement's tables.
func (t *tables) statementEnds() { clear(t.open) }
