package pgtable

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// A column that leaves the query would keep its values, such as e-mail addresses, for ever. The
// reindex that removes it therefore resets it, once. Afterwards it belongs to the application.
const (
	// resetMarker precedes such a column in generationRow.Columns, until it is reset.
	resetMarker = "kafkasync reset "
	// resetRows is how many rows one transaction resets. Writes wait for that transaction.
	resetRows = 500
)

// abandonedColumns returns the columns that the generation writes or has yet to reset, and that are
// not among those to be written.
func (g *generationRow) abandonedColumns(table []column, written []string) []column {
	return slicesx.Filter(table, func(c column) bool {
		isStores := slices.Contains(g.Columns, c.Name) || slices.Contains(g.Columns, resetMarker+c.Name)
		return isStores && !slices.Contains(written, c.Name) && c.KeyOrder == 0 && c.Generated == ""
	})
}

// columnsToRecord returns generationRow.Columns for a new generation with the layout l.
func (t *tableTarget) columnsToRecord(ctx context.Context, conn *session, l *columnLayout, owner target.Owner) ([]string, error) {
	former, err := t.readGenerationRow(ctx, conn)
	if err != nil || former.Owner.IsKnownToDifferFrom(owner) {
		return l.generation.Columns, err
	}

	abandoned := former.abandonedColumns(l.table, l.generation.Columns)
	markers := slicesx.Map(abandoned, func(c column) string { return resetMarker + c.Name })
	return slices.Concat(l.generation.Columns, markers), nil
}

// ColumnsToReset implements target.ColumnResetter.
func (t *tableTarget) ColumnsToReset(ctx context.Context) ([]string, error) {
	l, _, err := t.inspect(ctx, nil)
	if err != nil || l == nil {
		return nil, t.wrapWithRemedy("checking", err)
	}

	var current generationRow
	err = t.withConn(ctx, func(ctx context.Context, conn *session) (err error) {
		current, err = t.readGenerationRow(ctx, conn)
		return err
	})

	abandoned := current.abandonedColumns(l.table, l.generation.Columns)
	return slicesx.Map(abandoned, func(c column) string { return quoteName(c.Name) }), t.wrapWithRemedy("checking", err)
}

// ResetColumns implements target.ColumnResetter. It starts again if the generation gains a column
// meanwhile, because that may be one of those to reset.
func (t *tableTarget) ResetColumns(ctx context.Context, generation string) error {
	const doing = "resetting the columns that have left the query in"
	isMarker := func(name string) bool { return strings.HasPrefix(name, resetMarker) }

	for {
		l, err := t.reloadLayout(ctx)
		if err == nil {
			err = t.requireCurrentGeneration(generation, l.generation.Name)
		}
		if err != nil || !slices.ContainsFunc(l.generation.Columns, isMarker) {
			return t.wrapWithRemedy(doing, err)
		}

		written := slicesx.WithoutFunc(l.generation.Columns, isMarker)
		if err := t.resetAllRows(ctx, l, l.generation.abandonedColumns(l.table, written)); err != nil {
			return t.wrapWithRemedy(doing, err)
		}

		err = t.exec(ctx, "UPDATE "+t.generationTableName()+" SET columns = $3 WHERE name = $1 AND columns = $2",
			generation, l.generation.Columns, written)
		if err != nil {
			return t.wrapWithRemedy(doing, err)
		}
	}
}

// resetAllRows walks the versions table, because a concurrent write can move a row to a block that
// a scan of the target table has passed.
func (t *tableTarget) resetAllRows(ctx context.Context, l *columnLayout, columns []column) error {
	type entry struct{ Key, ID string }
	const pageSQL = "SELECT key, coalesce(id, key) FROM %s WHERE key %s $1 AND hash IS NOT NULL ORDER BY key LIMIT %d"

	for last, follows := "", ">="; len(columns) > 0; follows = ">" { // a key may be empty
		var page []entry
		err := t.withConn(ctx, func(ctx context.Context, conn *session) (err error) {
			rows := conn.Query(ctx, fmt.Sprintf(pageSQL, t.versionsTable(), follows, resetRows), last)
			page, err = pgx.CollectRows(rows, pgx.RowToStructByPos[entry])
			return err
		})
		if err != nil || len(page) == 0 {
			return err
		}

		if err := t.resetRowsOf(ctx, l, columns, slicesx.Map(page, func(e entry) string { return e.ID })); err != nil {
			return err
		}
		last = page[len(page)-1].Key
	}
	return nil
}

// resetRowsOf does nothing once the generation or its columns differ from l. The lock makes that
// check reliable, and prevents a deadlock with a write.
func (t *tableTarget) resetRowsOf(ctx context.Context, l *columnLayout, columns []column, ids []string) error {
	keys, err := t.keyArgs(l, target.NewDocuments(ids, 0))
	if err != nil {
		return err
	}

	defaults := joinFormatted(columns, func(_ int, c column) string { return quoteName(c.Name) + " = DEFAULT" })
	sql := fmt.Sprintf(`UPDATE %s t SET %s FROM ROWS FROM (%s) d (%s)
		WHERE %s AND EXISTS (SELECT FROM %s f WHERE f.name = $1 AND f.columns = $2)`,
		t.table, defaults, l.unnestKeysSQL(3), columnAliases(l.key), l.joinOnKeySQL(), t.generationTableName())

	return t.withConn(ctx, func(ctx context.Context, conn *session) error {
		var b pgx.Batch
		b.Queue("SELECT pg_advisory_xact_lock($1::bigint)", t.lockID)
		b.Queue(sql, append([]any{l.generation.Name, l.generation.Columns}, keys...)...)
		return conn.ExecBatch(ctx, &b)
	})
}
