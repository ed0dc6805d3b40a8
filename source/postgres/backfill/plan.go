package backfill

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	// planTTL is how long a pagePlan is cached before the table's columns and keys are read again.
	planTTL = time.Second
	// defaultCollation is the OID of the database's default collation, which never changes.
	defaultCollation = 100
)

// pagePlan holds what is needed to read the pages of one table.
type pagePlan struct {
	table      *source.Table
	definition *catalog.Table
	order      []string // columns by which the pages are sorted
	children   []uint32 // the followed tables that inherit from it
	wanted     []string // quoted columns of a row
	types      []uint32 // of the wanted columns
	key        []string // order, quoted
	casts      []string // SQL types of the key columns
	shape      string
	total      int64
	createdAt  time.Time

	unreadable *kafkasync.Fault // nil if the role may read the table
	// ownRows and allRows are for pages without and with source.Page.Children. The first such page
	// sets them.
	ownRows, allRows *Rows
}

// getOrBuildPlan returns the cached plan for a table, or builds a new one.
func (r *Reader) getOrBuildPlan(ctx context.Context, name string) (*pagePlan, error) {
	if plan := r.plans[name]; plan != nil && !plan.hasExpired() {
		return plan, nil
	}

	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	t, err := catalog.Find(ctx, r.conn, name, catalog.FixDroppedTable)
	if err != nil {
		return nil, err
	}

	found := []catalog.Table{*t}
	facts, err := r.inspect(ctx, found)
	if err != nil {
		return nil, err
	}
	return r.buildAndCachePlan(name, &found[0], facts)
}

func (p *pagePlan) hasExpired() bool { return time.Since(p.createdAt) >= planTTL }

// buildAndCachePlan returns the plan for a table that inspect has seen.
func (r *Reader) buildAndCachePlan(name string, t *catalog.Table, facts *tableFacts) (*pagePlan, error) {
	primary := t.DefaultKey(r.selector)
	wanted, err := r.selector.WantedColumns(name, t.ColumnNames(), primary)
	if err != nil {
		return nil, fmt.Errorf("choosing the columns of %s: %w", name, err)
	}

	key := r.selector.Key(name, primary)
	order := t.PaginationColumns(key)
	if order == nil {
		return nil, t.NoUsableIndexFault(key)
	}

	plan := &pagePlan{
		table:      &source.Table{Name: name, Columns: wanted, PrimaryKey: primary},
		definition: t,
		order:      order,
		total:      facts.rows[t.OID],
		createdAt:  time.Now(),
	}
	if missing := facts.missing[t.OID]; len(missing) > 0 {
		plan.unreadable = missingPrivilegesFault(facts.role, []catalog.Table{*t}, missing)
	}

	shape := fnv.New64a()
	if family := r.selector.FamilyOf(name); family != nil {
		plan.total = -1
		for _, child := range family.Children {
			if child.Excluded { // once it is not, the earlier pages lack its rows
				shape.Write(fmt.Appendf(nil, "EXCEPT %d,", child.OID))
			} else {
				plan.children = append(plan.children, child.OID)
			}
		}
	}

	types := t.ColumnTypesGiven(facts.bases)
	for _, column := range slices.Concat(wanted, order) {
		a := &t.Columns[slices.IndexFunc(t.Columns, func(a catalog.Column) bool { return a.Name == column })]
		shape.Write(fmt.Appendf(nil, "%q %s,", column, a.TypeName)) // never fails

		if len(plan.wanted) < len(wanted) {
			plan.wanted = append(plan.wanted, server.QuoteName(column))
			plan.types = append(plan.types, a.TypeOID)
			plan.table.Types = append(plan.table.Types, types[column])
			continue
		}

		plan.key = append(plan.key, server.QuoteName(column))
		plan.casts = append(plan.casts, a.TypeName)
		if a.Collation != 0 && a.Collation != defaultCollation { // affects the row order
			shape.Write(fmt.Appendf(nil, "COLLATE %d,", a.Collation))
		}
	}

	plan.shape = fmt.Sprintf("%d.%x", t.OID, shape.Sum64())
	r.plans[name] = plan
	return plan, nil
}

// dummyValueTypesSQL describes column types, so that a dummy value can be built for each. It
// resolves a domain to its base type, because a dummy value need not satisfy the domain's
// constraints.
const dummyValueTypesSQL = `WITH RECURSIVE base (n, oid) AS (
		SELECT n, oid FROM unnest($1::oid[]) WITH ORDINALITY made (oid, n)
		UNION ALL
		SELECT b.n, t.typbasetype FROM base b JOIN pg_type t ON t.oid = b.oid WHERE t.typtype = 'd')
	SELECT t.typcategory::text, t.typname, format_type(t.oid, NULL),
		coalesce((SELECT e.enumlabel::text FROM pg_enum e WHERE e.enumtypid = t.oid ORDER BY e.enumsortorder LIMIT 1),
			(SELECT '(' || repeat(',', count(*)::int - 1) || ')' FROM pg_attribute a WHERE a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped HAVING count(*) > 0), '')
	FROM base b JOIN pg_type t ON t.oid = b.oid WHERE t.typtype <> 'd' ORDER BY b.n`

// dummyRowSQL returns a statement that selects one row of dummy values, with the same columns as a
// page query. Only the primary key columns and the Kafka message key columns (`key`) get a value.
// The other columns are NULL.
func (p *pagePlan) dummyRowSQL(ctx context.Context, conn *pgx.Conn, key []string) (string, error) {
	rows, _ := conn.Query(ctx, dummyValueTypesSQL, p.types) // ForEachRow returns the error
	columns := []string{"true"}
	var category, name, format, own string

	_, err := pgx.ForEachRow(rows, []any{&category, &name, &format, &own}, func() error {
		value := dummyLiteralForType(category, name, own)
		if value == "" && category != "S" && name != "bytea" {
			// No valid dummy value is known for this type, which may come from an extension. Use an
			// empty text instead: values of such a type are decoded from the WAL as text anyway.
			format = "text"
		}

		value = server.QuoteText(value)
		if column := p.table.Columns[len(columns)-1]; !slices.Contains(key, column) && !slices.Contains(p.table.PrimaryKey, column) {
			// Cast the NULL to text, not to the column's type. That type may be in a schema on
			// which the role lacks USAGE, and the cast would then fail.
			value = "NULL"
			format = "text"
		}

		columns = append(columns, "CAST("+value+" AS "+format+")")
		return nil
	})
	if err != nil {
		return "", server.Classify(err, "reading the column types")
	}

	for range p.key {
		columns = append(columns, "''") // placeholder for a pagination column, which is not used
	}
	return "SELECT " + strings.Join(columns, ", "), nil
}

// dummyLiteralForType returns a dummy value that a Postgres type accepts as input, or "" if none is
// known. typeCategory is pg_type.typcategory, such as N for numbers. An enum or a composite type
// has no generic value, so the caller supplies one in enumOrRowValue.
func dummyLiteralForType(typeCategory, typeName, enumOrRowValue string) string {
	switch typeCategory {
	case "N", "T", "V":
		return "0"
	case "B":
		return "false"
	case "D":
		return "2000-01-01 00:00:00+00"
	case "I":
		return "0.0.0.0"
	case "E", "C":
		return enumOrRowValue
	case "A":
		return "{}"
	case "R":
		if strings.HasSuffix(typeName, "multirange") {
			return "{}"
		}
		return "empty"
	}

	switch typeName {
	case "uuid":
		return "00000000-0000-0000-0000-000000000000"
	case "macaddr":
		return "00:00:00:00:00:00"
	case "macaddr8":
		return "00:00:00:00:00:00:00:00"
	case "pg_lsn":
		return "0/0"
	case "json", "jsonb":
		return "null"
	case "tid":
		return "(0,0)"
	case "xid8", "xid", "cid":
		return "0"
	}
	return ""
}

// WhereUpToCurrentLastRow implements source.Reader. It returns a WHERE condition that excludes
// rows after the table's current last key.
func (r *Reader) WhereUpToCurrentLastRow(ctx context.Context, table string) (where, shape string, err error) {
	plan, err := r.getOrBuildPlan(ctx, table)
	if err != nil {
		return "", "", err
	}

	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()

	rows, err := r.rowsToPage(ctx, plan, source.Page{Table: table})
	if err != nil {
		return "", plan.shape, err
	}

	key := strings.Join(plan.key, ", ")
	sql := fmt.Sprintf("SELECT %s FROM %s ORDER BY %s DESC LIMIT 1", key, rows.from, strings.Join(plan.key, " DESC, "))
	found := r.conn.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil).Read()
	if found.Err != nil || len(found.Rows) == 0 {
		return "", plan.shape, server.Classify(found.Err, "looking for the last row of "+table)
	}

	last := make([]string, len(plan.key))
	for i, text := range found.Rows[0] {
		last[i] = server.QuoteText(string(text)) + "::" + plan.casts[i]
	}
	return "(" + key + ") <= (" + strings.Join(last, ", ") + ")", plan.shape, nil
}
