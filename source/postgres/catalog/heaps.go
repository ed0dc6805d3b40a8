package catalog

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Heap is one of the relations from which a query of a table gets its rows: the table itself, a leaf
// partition, or a table that inherits from it. Of its Relation, only the OID, the names and the Kind
// are set.
type Heap struct {
	Relation

	// These fields apply if the role names the heap itself, instead of its parent.
	CanSelect, CanUseSchema, HasRowSecurity bool

	orders []indexOrder
}

// indexOrder is the order in which an index returns all rows.
type indexOrder struct {
	columns  []string // "" for a column that the index sorts differently than ORDER BY does
	isUnique bool
}

// HasIndexInOrderOf reports whether the server can return the rows in the order of the columns,
// from any key on, without sorting them.
func (h *Heap) HasIndexInOrderOf(columns []string) bool {
	return slices.ContainsFunc(h.orders, func(o indexOrder) bool {
		return len(o.columns) >= len(columns) && slices.Equal(o.columns[:len(columns)], columns)
	})
}

// HasUniqueIndexInOrderOf is HasIndexInOrderOf, and also requires that no rows tie in that order.
func (h *Heap) HasUniqueIndexInOrderOf(columns []string) bool {
	return slices.ContainsFunc(h.orders, func(o indexOrder) bool { return o.isUnique && slices.Equal(o.columns, columns) })
}

// sortsLikeOrderBySQL is true if column k of index i, which is the table's column a, has:
//   - the collation of a;
//   - the direction of the first column, and that is ASC NULLS LAST (0) or its reverse (3);
//   - the operators of a default class. If the type has its own, such as citext, it must be those.
const sortsLikeOrderBySQL = `i.indcollation[k] = a.attcollation
	AND i.indoption[k] = i.indoption[0] AND i.indoption[0] IN (0, 3)
	AND EXISTS (SELECT FROM pg_opclass d WHERE d.opcdefault AND d.opcfamily = class.opcfamily)
	AND NOT EXISTS (SELECT FROM pg_opclass d WHERE d.opcdefault AND d.opcmethod = class.opcmethod
		AND d.opcintype = a.atttypid AND d.opcfamily <> class.opcfamily)`

// heapsSQL returns a row for each complete B-tree of each heap, and one for a heap that has none.
const heapsSQL = `WITH RECURSIVE tree (oid) AS (
		SELECT $1::oid
		UNION
		SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT c.oid, n.nspname, c.relname, c.relkind::text,
		has_table_privilege(c.oid, 'SELECT') IS TRUE, has_schema_privilege(n.oid, 'USAGE') IS TRUE, row_security_active(c.oid),
		i.indisunique IS TRUE, ARRAY(
			SELECT CASE WHEN ` + sortsLikeOrderBySQL + ` THEN a.attname::text ELSE '' END
			FROM generate_series(0, i.indnkeyatts - 1) k JOIN pg_opclass class ON class.oid = i.indclass[k]
			LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = i.indkey[k] ORDER BY k)
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indisvalid AND i.indpred IS NULL
		AND (SELECT relam FROM pg_class WHERE oid = i.indexrelid) = (SELECT oid FROM pg_am WHERE amname = 'btree')
	WHERE c.oid = ANY(ARRAY(TABLE tree)) AND c.relkind <> 'p' AND c.relpersistence <> 't'
	ORDER BY c.oid`

// Heaps returns the heaps of a table. It locks none of them.
func Heaps(ctx context.Context, conn *pgx.Conn, table uint32) (heaps []Heap, _ error) {
	var (
		h     Heap
		kind  string
		order indexOrder
	)
	into := []any{&h.OID, &h.Schema, &h.Rel, &kind, &h.CanSelect, &h.CanUseSchema, &h.HasRowSecurity, &order.isUnique, &order.columns}

	rows, _ := conn.Query(ctx, heapsSQL, table) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, into, func() error {
		if len(heaps) == 0 || heaps[len(heaps)-1].OID != h.OID {
			h.Name = source.FullName(h.Schema, h.Rel)
			h.Kind = kind[0]
			heaps = append(heaps, h)
		}

		last := &heaps[len(heaps)-1]
		last.orders = append(last.orders, order)
		order.columns = nil // so that the next Scan does not overwrite the stored slice
		return nil
	})
	return heaps, server.Classify(err, "listing the indexes of a table and its children")
}
