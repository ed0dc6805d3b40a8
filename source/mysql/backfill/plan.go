package backfill

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// planLifetime is how long a plan is cached before the catalog is queried again.
const planLifetime = time.Second

// planTimeout bounds the lookup of many tables.
const planTimeout = 30 * time.Second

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
	// ifLarge is set if the index cannot seek to the start of a page. See requireCheapPages.
	ifLarge error

	fields [][]byte               // the result's raw column definitions
	result *rows.SelectRowDecoder // decodes the result's rows
}

// cachedPlan returns a table's plan, which is cached for planLifetime.
func (r *Reader) cachedPlan(ctx context.Context, table string) (*readPlan, error) {
	old := r.plans[table]
	if old != nil && time.Since(old.created) < planLifetime {
		return old, nil
	}

	t, err := catalog.Load(ctx, r.Session, table)
	if err != nil {
		return nil, err
	}

	p, err := r.buildReadPlan(table, t)
	// Check the user's privileges, because MariaDB hides the primary key from a user who may not
	// read its columns. The backfill would then key its messages by another unique index, unlike
	// the binlog stream.
	if err != nil || t.HasSubstituteKey() && r.Session.MariaDB && len(r.selector.Key(table, nil)) == 0 {
		err = cmp.Or(t.RequireTableLevelPrivilege(ctx, r.Session), err)
	}
	if err != nil {
		return nil, err
	}

	if old != nil && old.schemaHash == p.schemaHash {
		// Keep the old plan, because callers identify the table by the pointer old.table.
		old.created = p.created
		old.total = p.total
		old.ifLarge = p.ifLarge
		old.nameWithForceIndex = p.nameWithForceIndex
		old.nameForFilteredRead = p.nameForFilteredRead
		return old, nil
	}

	r.plans[table] = p
	return p, nil
}

// buildReadPlan chooses the columns and the index that a table is read with.
func (r *Reader) buildReadPlan(table string, t *catalog.Table) (*readPlan, error) {
	primary := t.Key()
	wanted, err := r.selector.WantedColumns(table, t.ColumnNames(), primary)
	if err != nil {
		return nil, catalog.InvalidRuleFault(table, err)
	}

	messageKey := r.selector.Key(table, primary)
	index := chooseScanIndex(t, messageKey)
	if index == nil {
		return nil, noUsableIndexFault(t, messageKey)
	}

	name := t.QuotedName
	p := &readPlan{
		created:             time.Now(),
		table:               &source.Table{Name: table, Columns: wanted, PrimaryKey: primary},
		total:               t.Rows,
		name:                name,
		nameWithForceIndex:  name + " FORCE INDEX (" + server.QuoteName(index.Name) + ")",
		nameForFilteredRead: name + " IGNORE INDEX FOR ORDER BY (" + server.QuoteName(index.Name) + ")",
	}

	if t.Kind == "SYSTEM VERSIONED" { // the server's estimate includes the history
		p.total = -1
	}
	if !canSeek(t, index) {
		p.ifLarge = cannotSeekFault(t, index)
	}

	for _, name := range wanted {
		c := t.Column(name)
		if c == nil {
			return nil, catalog.InvalidRuleFault(table, fmt.Errorf("there is no column %q", name))
		}

		p.selectList = append(p.selectList, server.QuoteName(name))
		p.types = append(p.types, c.DataType)
		p.table.Types = append(p.table.Types, rows.TypeFromCatalog(c.DataType, c.Definition()))
	}

	shape := fmt.Appendf(nil, "%q\n", primary)
	for _, part := range index.Parts {
		c := t.Column(part.Column)
		p.addKeyColumn(part, c)
		shape = fmt.Appendf(shape, "%q %q %t\n", c.Name, c.Definition(), part.Descends)
	}
	for _, name := range wanted {
		shape = fmt.Appendf(shape, "%q %q\n", name, t.Column(name).Definition())
	}

	const enough = 9 // bytes
	sum := sha256.Sum256(shape)
	p.schemaHash = base64.RawURLEncoding.EncodeToString(sum[:enough])

	return p, nil
}

// addKeyColumn adds a column to the order, and to the select list unless it is already there. ENUM
// and SET are selected as numbers, which define their order.
func (p *readPlan) addKeyColumn(part catalog.IndexPart, c *catalog.Column) {
	k := keyPart{IndexPart: part, isEnumOrSet: c.IsEnumOrSet()}
	if c.DataType == "enum" {
		k.elements = ddl.StringLiterals(c.Type)
	}

	expression := server.QuoteName(c.Name)
	if k.isEnumOrSet {
		expression = "CAST(" + expression + " AS UNSIGNED)"
	}

	k.at = slices.Index(p.selectList, expression)
	if k.at < 0 {
		k.at = len(p.selectList)
		p.selectList = append(p.selectList, expression)
		p.types = append(p.types, c.DataType)
	}

	p.order = append(p.order, k)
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
func (r *Reader) prepare(ctx context.Context, p *readPlan, sql string) (*client.Stmt, error) {
	stmt, err := r.Session.Prepare(ctx, sql)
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
	result := rows.NewSelectRowDecoder(p.table.Columns, key)
	fields := make([]mysql.Field, len(columnDefinitions))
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

	p.fields = columnDefinitions
	p.result = result
	return nil
}
