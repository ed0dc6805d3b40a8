package mysql

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// planLifetime is how long a plan is cached before the catalog is queried again.
const planLifetime = time.Second

// readPlan is how a backfill reads a table: which columns, by which index and in which order.
type readPlan struct {
	created            time.Time
	table              *source.Table
	schemaHash         string
	total              int64
	name               string // the quoted table name
	nameWithForceIndex string // name with FORCE INDEX
	// nameForFilteredRead is the table name with IGNORE INDEX FOR ORDER BY. It is used if the WHERE
	// condition matches few rows. Without the hint, the server might scan the whole table in key
	// order.
	nameForFilteredRead string
	selectList          []string // the published columns, then those selected only for ordering
	types               []string // DATA_TYPE of each selected column
	order               sortKey

	fields [][]byte               // the result's raw column definitions
	result *rows.SelectRowDecoder // decodes the result's rows
}

// tableFacts is the definition of a table in the catalog.
type tableFacts struct {
	schema, name string
	total        int64
	columns      []columnFacts
	indexes      []indexFacts // unique indexes; the key comes first, if there is one
}

type columnFacts struct {
	name, dataType string
	elements       []string // of an ENUM
	definition     string   // type, charset and collation
	rowEnd         bool     // the ROW END column of a system-versioned table
	bytes          int      // maximum length of a string type; 0 for other types
}

// cachedPlan returns a table's plan, which is cached for planLifetime.
func (r *reader) cachedPlan(ctx context.Context, table string) (*readPlan, error) {
	old := r.plans[table]
	if old != nil && time.Since(old.created) < planLifetime {
		return old, nil
	}
	facts, err := loadTableFacts(ctx, r.session, table)
	if err != nil {
		return nil, err
	}
	p, err := r.buildReadPlan(table, facts)
	// Check the user's privileges, because MariaDB hides the primary key from a user who may not
	// read its columns. The backfill would then key its messages by another unique index, unlike
	// the binlog stream.
	if _, substitute := facts.keyColumns(); err != nil || substitute && r.session.mariaDB() && len(r.selector.Key(table, nil)) == 0 {
		err = cmp.Or(r.session.requireTableLevelPrivilege(ctx, facts.schema, facts.name), err)
	}
	if err != nil {
		return nil, err
	}
	if old != nil && old.schemaHash == p.schemaHash {
		// Keep the old plan, because callers identify the table by the pointer old.table.
		old.created, old.total, old.nameWithForceIndex, old.nameForFilteredRead = p.created, p.total, p.nameWithForceIndex, p.nameForFilteredRead
		return old, nil
	}
	r.plans[table] = p
	return p, nil
}

// buildReadPlan chooses the columns and the index that a table is read with.
func (r *reader) buildReadPlan(table string, facts *tableFacts) (*readPlan, error) {
	p := &readPlan{created: time.Now(), total: facts.total, name: quoteName(facts.schema) + "." + quoteName(facts.name)}
	names := facts.columnNames()
	primary, _ := facts.keyColumns()
	wanted, err := r.selector.WantedColumns(table, names, primary)
	if err != nil {
		return nil, invalidTableRuleFault(table, err)
	}
	index := facts.chooseScanIndex(r.selector.Key(table, primary))
	if index == nil {
		return nil, noUsableIndexFault(table, p.name, names, facts.indexableColumnsOrNil(r.selector.Key(table, primary)))
	}
	p.table = &source.Table{Name: table, Columns: wanted, PrimaryKey: primary}
	p.nameWithForceIndex, p.order = p.name+" FORCE INDEX ("+quoteName(index.name)+")", slices.Clone(index.parts)
	p.nameForFilteredRead = p.name + " IGNORE INDEX FOR ORDER BY (" + quoteName(index.name) + ")"
	for _, name := range wanted {
		c := facts.column(name)
		if c == nil {
			return nil, invalidTableRuleFault(table, fmt.Errorf("there is no column %q", name))
		}
		p.selectList, p.types = append(p.selectList, quoteName(name)), append(p.types, c.dataType)
		p.table.Types = append(p.table.Types, rows.TypeFromCatalog(c.dataType, c.definition))
	}
	shape := sha256.New()
	_, _ = fmt.Fprintf(shape, "%q\n", primary)
	for i := range p.order {
		k := &p.order[i]
		c := facts.column(k.column)
		p.addKeyColumnToSelect(k, c)
		_, _ = fmt.Fprintf(shape, "%q %q %t\n", c.name, c.definition, k.descends)
	}
	for _, name := range wanted {
		_, _ = fmt.Fprintf(shape, "%q %q\n", name, facts.column(name).definition)
	}
	const enough = 9 // bytes
	p.schemaHash = base64.RawURLEncoding.EncodeToString(shape.Sum(nil)[:enough])
	return p, nil
}

// addKeyColumnToSelect adds a key column to the select list unless it is already there. ENUM and
// SET are selected as numbers, which define their order.
func (p *readPlan) addKeyColumnToSelect(k *keyPart, c *columnFacts) {
	expression := quoteName(k.column)
	k.elements, k.isEnumOrSet = c.elements, c.dataType == "enum" || c.dataType == "set"
	if k.isEnumOrSet {
		expression = "CAST(" + expression + " AS UNSIGNED)"
	}
	if k.at = slices.Index(p.selectList, expression); k.at < 0 {
		k.at = len(p.selectList)
		p.selectList, p.types = append(p.selectList, expression), append(p.types, c.dataType)
	}
}

func (f *tableFacts) columnNames() []string {
	return slicesx.Map(f.columns, func(c columnFacts) string { return c.name })
}

func (f *tableFacts) column(name string) *columnFacts {
	return slicesx.Find(f.columns, func(c columnFacts) bool { return c.name == name })
}

// chooseScanIndex returns the index to read by: the primary key, otherwise the index on the message
// key's columns, otherwise any usable index.
func (f *tableFacts) chooseScanIndex(key []string) *indexFacts {
	var best *indexFacts
	for i := range f.indexes {
		index := &f.indexes[i]
		switch {
		case !index.usable:
		case index.name == primaryIndex, index.consistsOfColumns(key):
			return index
		case best == nil:
			best = index
		}
	}
	return best
}

// indexableColumnsOrNil returns the columns if an index can hold all of their values in full,
// else nil.
func (f *tableFacts) indexableColumnsOrNil(columns []string) []string {
	// maxKeyBytes is InnoDB's limit for an index key. The constant named other is an upper bound
	// for the size in bytes of a non-string column.
	const maxKeyBytes, other = 3072, 32
	size := 0
	for _, name := range columns {
		c := f.column(name)
		if c == nil || isBlobType(c.dataType) {
			return nil
		}
		size += cmp.Or(c.bytes, other)
	}
	if size > maxKeyBytes {
		return nil
	}
	return columns
}

func (i *indexFacts) consistsOfColumns(key []string) bool {
	return len(i.parts) == len(key) && !slices.ContainsFunc(i.parts, func(k keyPart) bool { return !slices.Contains(key, k.column) })
}

// loadTableFacts reads from the catalog how a table is defined.
func loadTableFacts(ctx context.Context, c *session, table string) (*tableFacts, error) {
	schema, name := source.SplitName(table)
	f, operation, sql := &tableFacts{schema: schema, name: name}, "reading the definition of "+table, tableFactsSQL(c, schema, name)
	rows, err := c.queryStrings(ctx, operation, sql[0])
	if err != nil || len(rows) == 0 {
		return nil, cmp.Or(err, invisibleTableFault(c, table))
	}
	if f.total, err = strconv.ParseInt(rows[0][0], 10, 64); err != nil {
		return nil, fmt.Errorf("%s: %w", operation, err)
	}
	rows, err = c.queryStrings(ctx, operation, sql[1])
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		c := columnFacts{name: row[0], dataType: strings.ToLower(row[1]), definition: row[2], rowEnd: row[3] == "1"}
		if c.bytes, err = strconv.Atoi(row[4]); err != nil {
			return nil, fmt.Errorf("%s: %w", operation, err)
		}
		if c.dataType == "enum" {
			c.elements = ddl.StringLiterals(row[2])
		}
		f.columns = append(f.columns, c)
	}
	if err := f.loadUniqueIndexes(ctx, c, operation, sql[2]); err != nil || len(f.columns) == 0 {
		return nil, cmp.Or(err, invisibleTableFault(c, table))
	}
	return f, nil
}

// tableFactsSQL returns the queries for a table's size, columns and unique indexes.
func tableFactsSQL(c *session, schema, table string) []string {
	where := catalogWhereClause(schema, table)
	ignored := "IS_VISIBLE = 'NO'"
	if c.mariaDB() {
		ignored = "IGNORED = 'YES'"
	}
	return []string{
		"SELECT COALESCE(TABLE_ROWS, -1) FROM information_schema.TABLES" + where + " AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')",
		"SELECT COLUMN_NAME, DATA_TYPE, CONCAT_WS(' ', COLUMN_TYPE, CHARACTER_SET_NAME, COLLATION_NAME), GENERATION_EXPRESSION = 'ROW END'," +
			" COALESCE(CHARACTER_OCTET_LENGTH, 0) FROM information_schema.COLUMNS" + where + " ORDER BY ORDINAL_POSITION",
		uniqueIndexesSQL(schema, table, ignored),
	}
}

// emptyPageSQL returns a statement with the columns and the index of a page, but no rows.
func (p *readPlan) emptyPageSQL() string {
	return p.pageSQL(p.nameWithForceIndex, strings.Join(p.selectList, ", "), 0, "")
}

// pageSQL returns the statement that reads up to limit rows in key order. after is the condition
// for the start of the page.
func (p *readPlan) pageSQL(table, selects string, limit int, after string) string {
	if after != "" {
		after = " WHERE " + after
	}
	return fmt.Sprintf("SELECT %s FROM %s%s ORDER BY %s LIMIT %d", selects, table, after, p.order.orderBySQL(), limit)
}

// prepare prepares a statement. If the statement's result columns differ from those that the
// readPlan last saw, it rebuilds the readPlan's row decoder.
func (r *reader) prepare(ctx context.Context, p *readPlan, sql string) (*client.Stmt, error) {
	stmt, err := r.session.prepare(ctx, sql)
	if err != nil {
		return nil, err
	}
	if len(stmt.RawColumnFields) < len(p.selectList) {
		return nil, fmt.Errorf("the server sent %d columns, but the query selects %d", len(stmt.RawColumnFields), len(p.selectList))
	}
	if sent := stmt.RawColumnFields[:len(p.selectList)]; !slices.EqualFunc(p.fields, sent, bytes.Equal) {
		return stmt, p.buildRowDecoder(sent)
	}
	return stmt, nil
}

// buildRowDecoder builds the result decoder from the server's column definitions.
func (p *readPlan) buildRowDecoder(columnDefinitions [][]byte) error {
	key := slicesx.Map(p.order, func(k keyPart) int { return k.at })
	result, fields := rows.NewSelectRowDecoder(p.table.Columns, key), make([]mysql.Field, len(columnDefinitions))
	for i, raw := range columnDefinitions {
		err := fields[i].Parse(raw)
		if err == nil {
			err = result.AddColumn(&fields[i], p.types[i])
		}
		if err != nil {
			return fmt.Errorf("column %s: %w", p.selectList[i], err)
		}
	}
	for i := range p.order {
		p.order[i].chooseLiteralFormat(&fields[key[i]])
	}
	p.fields, p.result = columnDefinitions, result
	return nil
}

// maxKeptPacket is the largest capacity that a packetBuffer retains between packets.
const maxKeptPacket = 1 << 20

// packetBuffer is a reusable buffer for one packet.
type packetBuffer []byte

// Write implements io.Writer.
func (r *packetBuffer) Write(b []byte) (int, error) {
	*r = append(*r, b...)
	return len(b), nil
}

// readPacket reads a packet into r. An error packet is returned as an error.
func (r *packetBuffer) readPacket(conn *client.Conn) error {
	if cap(*r) > maxKeptPacket {
		*r = nil
	}
	*r = (*r)[:0]
	if err := conn.ReadPacketTo(r); err != nil {
		return err
	}
	if len(*r) == 0 {
		return errors.New("the server sent an empty packet")
	}
	if (*r)[0] == mysql.ERR_HEADER {
		return conn.HandleErrorPacket(*r)
	}
	return nil
}

// runOrCloseOnCancel runs do, and closes the connection if ctx is canceled first.
func (c *session) runOrCloseOnCancel(ctx context.Context, do func() error) error {
	stop := context.AfterFunc(ctx, c.abort)
	err := do()
	if !stop() {
		return context.Cause(ctx)
	}
	return err
}

// prepare prepares a statement. Only the results of prepared statements come in the binary
// protocol, which encodes numbers as the binlog does.
func (c *session) prepare(ctx context.Context, sql string) (stmt *client.Stmt, err error) {
	err = c.runOrCloseOnCancel(ctx, func() error {
		stmt, err = c.conn.Prepare(sql)
		return err
	})
	return stmt, err
}

// executePrepared executes a prepared SELECT once and closes it. It calls onRow with the raw bytes
// of each row, without the header byte. The bytes are valid only during that call. go-mysql's
// Stmt.Execute is not used, because it decodes values differently from the binlog decoder.
func (c *session) executePrepared(ctx context.Context, stmt *client.Stmt, packet *packetBuffer, onRow func(row []byte) error) error {
	return c.runOrCloseOnCancel(ctx, func() error {
		if err := sendExecute(c.conn, stmt); err != nil {
			return err
		}
		for range 1 + stmt.ColumnNum() { // skip the column count and definitions, known from stmt
			if err := packet.readPacket(c.conn); err != nil {
				return err
			}
		}
		if err := packet.readRows(c.conn, onRow); err != nil {
			return err
		}
		return stmt.Close()
	})
}

// sendExecute starts a prepared statement that has no parameters.
func sendExecute(conn *client.Conn, stmt *client.Stmt) error {
	command := binary.LittleEndian.AppendUint32([]byte{mysql.COM_STMT_EXECUTE}, stmt.ID)
	return sendCommand(conn, append(command, 0, 1, 0, 0, 0)) // no cursor, one iteration
}

// readRows reads the rest of a result set after its column definitions.
func (r *packetBuffer) readRows(conn *client.Conn, onRow func(row []byte) error) error {
	// Size of the EOF packet that older servers send after the column definitions.
	const eofPacketSize = 5
	for first := true; ; first = false {
		if err := r.readPacket(conn); err != nil {
			return err
		}
		switch (*r)[0] {
		case mysql.OK_HEADER:
			if err := onRow((*r)[1:]); err != nil {
				return err
			}
		case mysql.EOF_HEADER:
			if !first || len(*r) != eofPacketSize {
				return nil
			}
		default:
			return fmt.Errorf("the server sent a row that begins with the unexpected byte %#x", (*r)[0])
		}
	}
}
