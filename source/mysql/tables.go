package mysql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// tableDefinition is a table as described by a table map event.
type tableDefinition struct {
	loggedName string        // also if it is not captured
	name       string        // "" if it is not captured
	table      *source.Table // nil if its rows are skipped
	layout     *rows.Layout
	key        []int // indexes of the message key in table.Columns
	skipErr    error // why the table is skipped as unpublishable

	description *history.Description // from which it was built; nil if it is not captured
}

// isCurrent reports whether the definition also serves a table map with the same bytes.
func (d *tableDefinition) isCurrent(tableID uint64) bool {
	return d.description == nil || d.description.Covers(tableID)
}

// tableCache applies the rules to the tables that package history describes. A table map event
// precedes the rows of each statement. It nearly always repeats an earlier one, so the results are
// cached by the event's bytes.
type tableCache struct {
	mariaDB  bool
	selector source.Selector
	history  *history.Tables
	catalog  *catalog.Client // says whether the rules fit a table as it is now
	observer tableObserver

	format []byte // the current file's format description event
	parser *replication.BinlogParser
	parsed int // number of table maps that the parser holds

	known     map[string]*tableDefinition // by the bytes of the table map
	byTableID map[uint64]*tableDefinition // by table id, until the statement ends
	published map[string]*source.Table
}

// tableObserver is told about each captured table that has rows in the binlog, and whether the rows
// can be published.
type tableObserver interface {
	// StartOrResumeCapturingTable is called when the binlog has rows of a table that can be published.
	StartOrResumeCapturingTable(ctx context.Context, table string) error
	StopPublishingTable(ctx context.Context, table string, why error) error
}

// sizeOffset is the offset of the event size in an event header. The size includes the checksum.
const sizeOffset = 9

func newTableCache(tables *history.Tables, c *catalog.Client, r tableObserver) *tableCache {
	t := &tableCache{
		mariaDB:   tables.MariaDB,
		selector:  tables.Selector,
		history:   tables,
		catalog:   c,
		observer:  r,
		byTableID: map[uint64]*tableDefinition{},
		published: map[string]*source.Table{},
	}
	t.invalidate()
	return t
}

// invalidate drops all cached definitions. The next table map is decoded again.
func (t *tableCache) invalidate() { t.known = map[string]*tableDefinition{} }

// invalidateIf drops the cached definitions of the tables for which changed returns true.
func (t *tableCache) invalidateIf(changed func(table string) bool) {
	maps.DeleteFunc(t.known, func(_ string, d *tableDefinition) bool { return changed(d.name) })
}

// setFormatDescriptionEvent stores a file's format description event. The copy is patched to
// declare no checksums, because the parser receives events without them.
func (t *tableCache) setFormatDescriptionEvent(format []byte) error {
	if len(format) < events.AlgorithmOffset {
		return errors.New("decoding the binlog: the format description event is truncated")
	}

	t.format = slices.Clone(format)
	t.format[len(format)-events.AlgorithmOffset] = byte(replication.BINLOG_CHECKSUM_ALG_OFF)
	return t.resetParser()
}

// resetParser creates a new parser, because a parser never evicts the table maps that it caches.
func (t *tableCache) resetParser() error {
	flavour := MySQL
	if t.mariaDB {
		flavour = MariaDB
	}

	t.parser = replication.NewBinlogParser()
	t.parsed = 0
	t.parser.SetFlavor(flavour)

	err := events.RecoverPanic(func() error {
		_, err := t.parser.Parse(t.format)
		return err
	})
	if err != nil {
		return fmt.Errorf("reading the binlog's format description event: %w", err)
	}

	return nil
}

// handleTableMap reads a table map, and keeps its definition for the rows that follow.
func (t *tableCache) handleTableMap(ctx context.Context, e *events.Event) error {
	body := e.Body()
	const fixed = 8 // table id and flags
	if len(body) < fixed {
		return errors.New("decoding the binlog: a table map event is truncated")
	}
	id := parseTableID(body)

	d, ok := t.known[string(body[fixed:])]
	if !ok || !d.isCurrent(id) {
		name, err := parseTableName(body)
		if err != nil {
			return err
		}
		if d, err = t.resolveTableMap(ctx, e, name); err != nil {
			return err
		}
		d.loggedName = name

		if len(t.known) >= capture.MaxCached {
			t.invalidate()
		}
		t.known[string(body[fixed:])] = d
	}

	t.byTableID[id] = d
	return nil
}

// parseTableID reads the 6-byte table id at the start of a table map or rows event.
func parseTableID(body []byte) uint64 {
	return uint64(binary.LittleEndian.Uint32(body)) | uint64(binary.LittleEndian.Uint16(body[4:]))<<32
}

// parseTableName returns the full name in a table map. Each of its two parts is length-prefixed and
// NUL-terminated.
func parseTableName(body []byte) (string, error) {
	var names [2]string
	rest := body[8:]

	for i := range names {
		if len(rest) == 0 || len(rest) < int(rest[0])+2 {
			return "", errors.New("decoding the binlog: a table map event is truncated")
		}

		names[i] = string(rest[1 : 1+rest[0]])
		rest = rest[2+int(rest[0]):]
	}

	return source.FullName(names[0], names[1]), nil
}

// resolveTableMap builds the definition for a new table map, and notifies the observer.
func (t *tableCache) resolveTableMap(ctx context.Context, e *events.Event, name string) (*tableDefinition, error) {
	if !t.selector.Captures(name) {
		return &tableDefinition{}, nil
	}

	m, err := t.parseTableMap(e)
	if err != nil {
		return nil, fmt.Errorf("decoding the binlog: the table map event of %s: %w", name, err)
	}
	described, err := t.history.Describe(ctx, name, m)
	if err != nil {
		return nil, err
	}

	d, err := t.buildDefinition(ctx, m, described, name)
	switch {
	case t.shouldSkipTable(name, err):
		delete(t.published, name)
		return &tableDefinition{name: name, skipErr: err, description: described}, t.observer.StopPublishingTable(ctx, name, err)
	case err != nil || d.table == nil:
		return d, err
	}

	t.published[name] = d.table
	return d, t.observer.StartOrResumeCapturingTable(ctx, name)
}

// shouldSkipTable reports whether to skip a table that failed with err, so that the other tables
// can continue. A table is not skipped if the config file lists it by its full name and err is a
// config mistake, such as an unknown column. The pipeline stops instead, so that the rows can still
// be read after the fix.
func (t *tableCache) shouldSkipTable(table string, err error) bool {
	unpublishable, ok := errors.AsType[*capture.UnpublishableError](err)
	if !ok {
		return false
	}

	return !unpublishable.FixableInConfig || !slices.Contains(t.selector.MissingNamedTables(nil), table)
}

// buildDefinition builds the definition of a captured table. It returns an UnpublishableError if
// the table cannot be published.
func (t *tableCache) buildDefinition(ctx context.Context, m *replication.TableMapEvent, described *history.Description, name string) (*tableDefinition, error) {
	info := described.Info
	switch {
	case described.Mismatch != nil:
		return nil, unknownColumnsFault(name, described.Mismatch.Error())
	case t.mariaDB && info.IsSequence():
		return &tableDefinition{name: name, description: described}, nil // its only row is the state of NEXTVAL
	}

	var catalogErr error
	d, ordinals, err := t.selectColumns(info, name, func() (source.Definition, error) {
		now, err := t.catalog.Describe(ctx, name)
		catalogErr = err
		if err != nil || now == nil {
			return source.Definition{}, err
		}
		return now.Definition(), nil
	})
	if catalogErr != nil {
		return nil, catalogErr
	}
	if err != nil {
		return nil, err
	}

	if d.layout, err = rows.NewLayout(m, info, ordinals); err != nil {
		if !described.Logged {
			return nil, unknownColumnsFault(name, err.Error())
		}
		return nil, &capture.UnpublishableError{FixableInConfig: true, Err: &kafkasync.Fault{
			Class: kafkasync.Stop,
			Kind:  faultkind.UnreadableColumn,
			What:  "the rows of " + name + " cannot be read",
			Err:   err,
			Risk:  "the table's changes",
			Fix: "remove the column " +
				"that the error names from the table's rule, or change the column's definition",
		}}
	}

	d.table.Columns, d.table.Optional = source.AppendOptionalColumns(t.selector, name, d.table.Columns, info.Definition().Columns)
	d.layout.AddOptionalColumns(info, d.table.Columns[len(ordinals):])
	d.description = described
	d.table.Types = d.layout.Types(info)
	if !described.Named {
		d.table.Lossy = info.ColumnsWithLossyLabels()
	}

	d.layout.IgnoreColumns(t.selector.IgnoredColumns(name, d.table.PrimaryKey))
	return d, nil
}

// unknownColumnsFault returns the fault for rows whose columns neither the binlog nor a definition
// describes.
func unknownColumnsFault(table, why string) error {
	return &capture.UnpublishableError{Err: server.StopFault(
		fmt.Sprintf("the binlog does not fully describe the columns of %s, "+
			"and the current table definition cannot be used instead: %s", table, why),
		"the changes of "+table+" that were written before the table was altered",
		server.AdviceToSetVariable("binlog_row_metadata = 'FULL'")+". This setting prevents the problem from recurring. "+
			"The table's rows are resent automatically, unless backfills are disabled",
	).WithKind(faultkind.UnknownColumns)}
}

// markDefinitionStale makes the decoder skip the rows that refer to a definition. It is called when
// rows do not fit columns that are not from their table map.
func (t *tableCache) markDefinitionStale(d *tableDefinition, why error) {
	name := d.table.Name
	delete(t.published, name)
	*d = tableDefinition{loggedName: name, name: name, skipErr: unknownColumnsFault(name, why.Error()), description: d.description}
}

// checkPublishable returns an UnpublishableError if a table no longer exists or its current
// definition cannot be published.
func (t *tableCache) checkPublishable(ctx context.Context, name string) error {
	info, err := t.catalog.Describe(ctx, name)
	if err != nil {
		return err
	}

	if info == nil {
		return unknownColumnsFault(name, "the table no longer exists")
	}
	_, err = t.buildDefinitionFromCatalog(info, name)
	return err
}

// buildDefinitionFromCatalog builds a definition from the catalog's current description of a table.
func (t *tableCache) buildDefinitionFromCatalog(info *rows.TableInfo, name string) (*tableDefinition, error) {
	d, _, err := t.selectColumns(info, name, func() (source.Definition, error) { return info.Definition(), nil })
	if err != nil && info.Partial != nil {
		return nil, &capture.UnpublishableError{Err: info.Partial}
	}
	return d, err
}

func (t *tableCache) parseTableMap(e *events.Event) (*replication.TableMapEvent, error) {
	if t.parser == nil {
		return nil, errors.New("the binlog does not begin with a format description event")
	}

	t.parsed++
	if t.parsed > capture.MaxCached {
		if err := t.resetParser(); err != nil {
			return nil, err
		}
	}

	raw := slices.Clone(e.Raw) // the parser's result shares its memory
	binary.LittleEndian.PutUint32(raw[sizeOffset:], uint32(len(raw)))
	var parsed *replication.BinlogEvent
	err := events.RecoverPanic(func() (err error) {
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

	return m, rows.FixCompressedColumnMeta(m, e.Body())
}

// selectColumns asks the selector which columns of a table are wanted. ordinals are their indexes
// in the binlog's rows, or -1 for a column that the binlog lacks.
func (t *tableCache) selectColumns(info *rows.TableInfo, name string, currentDefinition func() (source.Definition, error)) (d *tableDefinition, ordinals []int, err error) {
	logged := info.Definition()

	if err := t.selector.ClaimTopic(name); err != nil {
		return nil, nil, &capture.UnpublishableError{Err: err}
	}

	wanted, primary, err := source.ChooseColumnsToDecode(t.selector, name, logged, currentDefinition)
	if err != nil {
		hasKey := len(t.selector.Key(name, logged.PrimaryKey)) > 0
		if keyless := capture.MissingKeyFault(t.selector, name, logged); keyless != nil {
			err = keyless
		}
		return nil, nil, &capture.UnpublishableError{Err: fmt.Errorf("choosing the columns of %s: %w", name, err), FixableInConfig: hasKey}
	}

	for _, want := range wanted {
		ordinals = append(ordinals, slices.Index(logged.Columns, want))
	}

	d = &tableDefinition{name: name, table: &source.Table{Name: name, Columns: wanted, PrimaryKey: primary}}
	for _, column := range t.selector.Key(name, primary) {
		if at := slices.Index(wanted, column); at >= 0 {
			d.key = append(d.key, at)
		}
	}

	return d, ordinals, nil
}

// definitionByTableID returns the definition for the table id of a rows event.
func (t *tableCache) definitionByTableID(id uint64) (*tableDefinition, error) {
	d, ok := t.byTableID[id]
	if !ok {
		return nil, fmt.Errorf("decoding the binlog: a rows event refers to table id %d, which has no table map event", id)
	}
	return d, nil
}

// tablesOfCurrentStatement returns the captured tables in the current statement's TABLE_MAP events.
// known is false if the statement has no such events.
func (t *tableCache) tablesOfCurrentStatement() (names []string, known bool) {
	for _, d := range t.byTableID {
		if d.name != "" && !slices.Contains(names, d.name) {
			names = append(names, d.name)
		}
	}

	return names, len(t.byTableID) > 0
}

// isInCurrentStatement reports whether the current statement has a TABLE_MAP event for a table.
func (t *tableCache) isInCurrentStatement(table string) bool {
	for _, d := range t.byTableID {
		if d.loggedName == table {
			return true
		}
	}

	return false
}

func (t *tableCache) clearTableIDs() { clear(t.byTableID) }
