package pgtable

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// constraintsSQL lists the constraints that can block the store's writes: the primary key, foreign
// keys that reference the table, exclusion indexes, and unique indexes that do not include the key
// columns $2. Such a unique index fails when two rows swap their values, because the store writes
// rows one by one, in any order. The foreign key of a chunk table is allowed, also after its field
// has left the config file.
const constraintsSQL = `SELECT CASE WHEN contype = 'f' THEN 'f' WHEN condeferrable THEN 'd' ELSE 'p' END, conname::text,
		format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname), ''
	FROM pg_constraint WHERE conparentid = 0 AND (contype = 'f' AND confrelid = $1 OR contype = 'p' AND conrelid = $1)
		AND NOT (confupdtype = 'c' AND confdeltype = 'c'
			AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = conrelid AND attname = 'chunk_hash'))
	UNION ALL
	SELECT 'u', i.indexrelid::regclass::text, CASE WHEN c.oid IS NULL THEN format('DROP INDEX %s', i.indexrelid::regclass)
		ELSE format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname) END,
		replace(pg_get_indexdef(i.indexrelid), ' ON ONLY ' || i.indrelid::regclass, ' ON ' || i.indrelid::regclass)
	FROM pg_index i LEFT JOIN pg_constraint c ON c.conindid = i.indexrelid AND contype IN ('u', 'x')
	WHERE i.indrelid = $1 AND NOT i.indisprimary AND (i.indisexclusion OR i.indisunique AND NOT $2::text[] <@ ARRAY(
		SELECT attname::text FROM pg_attribute WHERE attrelid = $1 AND attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])))
	ORDER BY 1, 2`

func (t *tableTarget) findConflictingConstraints(
	ctx context.Context, conn *session, p *schemaProblems, oid uint32, table []column, query []source.ResultColumn,
) error {
	var key []string
	var note string
	for _, q := range query {
		if q.KeyOrder == 0 {
			continue
		}
		key = append(key, q.Name)
		if findColumn(table, q.Name) == nil {
			note = " (empty the table first, because existing rows lack that key)"
		}
	}

	queryKey := keyColumnList(query)
	wrongKey := joinFormatted(primaryKey(table), columnNameSQL) != queryKey
	alter := "ALTER TABLE " + t.table

	var kind, name, drop, index string
	_, err := pgx.ForEachRow(conn.Query(ctx, constraintsSQL, oid, key), []any{&kind, &name, &drop, &index}, func() error {
		switch kind {
		case "f":
			p.add("the foreign key "+name+" references the table, so deletes could fail or cascade", "%s", drop)
		case "u": // the application's queries may need the index
			p.add("the index "+name+" would reject two rows that exchange their values",
				"%s;\n%s", drop, strings.Replace(index, "CREATE UNIQUE ", "CREATE ", 1))
		default: // one statement, so that the old key stays if the rows do not fit the new one
			wrongKey = wrongKey || kind == "d"
			alter = drop + ","
		}
		return nil
	})

	if err == nil && wrongKey {
		err = checkPartitionKeys(ctx, conn, oid, key)
		p.add("the primary key must be ("+queryKey+"), and not deferrable"+note, "%s ADD PRIMARY KEY (%s)", alter, queryKey)
	}
	return err
}

// foreignPartitionKeySQL finds a level of partitioning that uses an expression, or a column
// outside $2.
const foreignPartitionKeySQL = `SELECT coalesce(min(format('%s is partitioned by %s', relid, pg_get_partkeydef(relid))), '')
	FROM pg_partition_tree($1::oid) JOIN pg_partitioned_table ON partrelid = relid
	WHERE NOT partattrs::int2[] <@ ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = relid AND attname = ANY ($2::text[]))`

// checkPartitionKeys returns an error if no ALTER TABLE can make key the table's primary key.
func checkPartitionKeys(ctx context.Context, conn *session, oid uint32, key []string) error {
	var what string
	if err := conn.QueryRow(ctx, foreignPartitionKeySQL, oid, key).Scan(&what); err != nil || what == "" {
		return err
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: what + ", so its primary key cannot be the query's key (" + strings.Join(key, ", ") + ")",
		Fix: "use a table that is partitioned only by columns of that key, or not at all",
	}
}

// hazardsSQL lists what does harm although the store's writes succeed, and the fixes.
//
// The store deletes a row only after the source's row is gone, which a foreign key prevents. Even
// with CASCADE, the key makes a TRUNCATE fail, and the store's writes lock the referenced rows.
const hazardsSQL = `WITH tree AS (SELECT relid::oid FROM pg_partition_tree($1::oid) UNION SELECT $1::oid)
	SELECT format('the foreign key %s can make the application''s changes to %s fail or wait', conname, confrelid::regclass),
		format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname)
	FROM pg_constraint WHERE contype = 'f' AND conparentid = 0 AND conrelid IN (TABLE tree) AND confrelid <> $1
	UNION ALL
	SELECT format('%s is unlogged, so a crash would empty it unnoticed', oid::regclass), format('ALTER TABLE %s SET LOGGED', oid::regclass)
	FROM pg_class WHERE oid IN (TABLE tree) AND relkind = 'r' AND relpersistence = 'u'
	ORDER BY 2`

func findHazards(ctx context.Context, conn *session, p *schemaProblems, oid uint32) error {
	var what, fix string
	_, err := pgx.ForEachRow(conn.Query(ctx, hazardsSQL, oid), []any{&what, &fix}, func() error {
		p.add(what, "%s", fix)
		return nil
	})
	return err
}
