package pgtable

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// checkChunkTable checks the table for the chunks of one vector column like the documents' table,
// whose layout l is nil if it does not exist.
func (t *tableTarget) checkChunkTable(
	ctx context.Context, conn *session, all, hazards *schemaProblems,
	l *columnLayout, query []source.ResultColumn, vector source.ResultColumn,
) error {
	child := &tableTarget{
		cfg:    Config{Vectors: []string{vector.Name}},
		schema: t.schema,
		name:   t.name + "_" + vector.Name,
		table:  t.chunkTable(vector.Name),
		prefix: t.prefix,
	}
	a, err := child.readPrivileges(ctx, conn)
	if err != nil {
		return err
	}

	// The check of the documents' table reports these.
	a.HasSchema = true
	a.Usage = true
	a.CreatesState = true

	var p schemaProblems
	columns := chunkColumns(l, query, vector)
	key := keyColumnList(query)
	link := fmt.Sprintf("ALTER TABLE %s ADD FOREIGN KEY (%s) REFERENCES %s ON UPDATE CASCADE ON DELETE CASCADE", child.table, key, t.table)
	if a.Kind == "" {
		child.suggestCreateTable(&p, a, columns)
		p.sql = append(p.sql, link+";")
	} else {
		var linked bool
		if _, err = child.checkTableFitsQuery(ctx, conn, &p, hazards, a, columns); err == nil {
			err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_constraint JOIN pg_class c ON c.oid = confrelid AND relnamespace = connamespace
				WHERE conrelid = $1 AND relname = $2 AND confupdtype = 'c' AND confdeltype = 'c')`, a.Table, t.name).Scan(&linked)
		}
		if err != nil {
			return err
		}

		if !linked {
			p.needsReview = true
			p.add("no foreign key deletes the chunks with their document",
				"DELETE FROM %s WHERE (%s) IN (SELECT %[2]s FROM %[1]s EXCEPT SELECT %[2]s FROM %[3]s);\n%s", child.table, key, t.table, link)
		}
	}

	err = child.checkPrivileges(ctx, conn, &p, a, columns)
	if len(p.what) > 0 {
		all.what = append(all.what, "for the chunks in "+source.FullName(child.schema, child.name)+", "+strings.Join(p.what, "; "))
		all.sql = append(all.sql, slices.DeleteFunc(p.sql, func(sql string) bool { return slices.Contains(all.sql, sql) })...)
		all.needsReview = all.needsReview || p.needsReview
	}
	return err
}

func chunkColumns(l *columnLayout, query []source.ResultColumn, vector source.ResultColumn) []source.ResultColumn {
	key := slicesx.Filter(query, func(c source.ResultColumn) bool { return c.KeyOrder > 0 })
	for i := 0; l != nil && i < len(key); i++ {
		if c := findColumn(l.key, key[i].Name); c != nil && canStoreType(*c, key[i].SQLType) {
			key[i].SQLType = c.Type // the user may have chosen a wider type
		}
	}

	return append(key, []source.ResultColumn{
		{Name: "chunk_index", SQLType: "integer", KeyOrder: len(key) + 1},
		{Name: "chunk_start", SQLType: "integer"},
		{Name: "chunk_text", SQLType: "text"},
		{Name: "chunk_hash", SQLType: "text"},
		vector,
	}...)
}
