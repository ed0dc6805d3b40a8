package pgtable

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

const (
	// listBlocks is how many blocks of the table one List call reads: a few thousand rows at most.
	listBlocks = 16
	// summaryBlocks is the size of the largest table that allRowsReach scans: 1 GB.
	summaryBlocks = 1 << 17
	// countTimeout is the timeout of a count, which scans the whole table. No pass starts without
	// one, so it suffices for 100 GB on a disk that reads 60 MB/s.
	countTimeout = 30 * time.Minute
)

// storedRow is what the table and the versions table hold for one ID.
type storedRow struct {
	target.Stored

	exists bool      // the table has the row
	values []*string // of layout.values, if requested
}

// readSQL reads the rows and versions for a list of keys. OFFSET 0 makes the planner look up each
// key separately, instead of scanning the tables.
const readSQL = `SELECT d.n, coalesce(s.version, 0), CASE WHEN s.digest = t.digest%s THEN s.hash ELSE 0 END, t.digest IS NOT NULL, t.texts
	FROM ROWS FROM (%s) WITH ORDINALITY d (%s, n)
	LEFT JOIN LATERAL (SELECT %s AS digest, ARRAY[%s]::text[] AS texts FROM %s t WHERE %s OFFSET 0) t ON true
	LEFT JOIN LATERAL (SELECT * FROM %s s WHERE s.key = %s AND s.hash IS NOT NULL OFFSET 0) s ON true
	WHERE t.digest IS NOT NULL OR s.version IS NOT NULL`

// queryByKey runs a query whose parameters are the keys of ids, unless the query is "". Its first
// column is the position of a key, counted from 1. The other columns are scanned into dest before
// each call of visit. After a retry, visit may be called twice for a row.
func (t *tableTarget) queryByKey(
	ctx context.Context, generation string, ids []string,
	query func(*columnLayout) string, dest []any, visit func(id string, l *columnLayout),
) error {
	l, err := t.cachedLayout(ctx, generation)
	if err != nil {
		return t.wrapWithRemedy("reading", err)
	}

	read := func(l *columnLayout, docs []target.Document) error {
		keys, err := t.keyArgs(l, docs)
		sql := query(l)
		if err != nil || sql == "" {
			return err
		}

		return t.withConn(ctx, func(ctx context.Context, conn *session) error {
			var n int64
			_, err := pgx.ForEachRow(conn.Query(ctx, sql, keys...), append([]any{&n}, dest...), func() error {
				visit(docs[n-1].ID, l)
				return nil
			})
			return err
		})
	}
	ignore := func(target.Document, error) {} // no row can have an invalid key
	return t.wrapWithRemedy("reading", t.runIsolatingBadRows(ctx, l, target.NewDocuments(ids, 0), read, ignore))
}

// readRows calls visit for every ID that has a row in the target table or an entry in the side
// table of versions.
func (t *tableTarget) readRows(
	ctx context.Context, ids []string, withValues bool, visit func(id string, l *columnLayout, row storedRow),
) error {
	var hash int64
	var row storedRow
	return t.queryByKey(ctx, "", ids, func(l *columnLayout) string {
		var texts string
		if withValues {
			texts = joinFormatted(l.values, columnAsTextSQL)
		}
		return fmt.Sprintf(readSQL, t.chunksIntactSQL(l), l.unnestKeysSQL(1), columnAliases(l.key), l.rowDigestSQL(tableColumnSQL),
			texts, t.table, l.joinOnKeySQL(), t.versionsTable(), l.keyAsTextSQL(documentColumnSQL))
	}, []any{&row.Version, &hash, &row.exists, &row.values}, func(id string, l *columnLayout) {
		row.Hash = uint64(hash)
		visit(id, l, row)
	})
}

// columnAsTextSQL returns an SQL expression that formats a column the way Postgres prints it.
// It uses concat, because a cast to text can give a different result, such as "true" instead of
// "t".
func columnAsTextSQL(i int, c column) string {
	return fmt.Sprintf("CASE WHEN num_nulls(%s) = 0 THEN concat(%[1]s) END", tableColumnSQL(i, c))
}

// DocumentVersions implements target.VersionReader.
func (t *tableTarget) DocumentVersions(ctx context.Context, _ string, ids []string) (map[string]target.Stored, error) {
	all := make(map[string]target.Stored, len(ids))
	return all, t.readRows(ctx, ids, false, func(id string, _ *columnLayout, row storedRow) {
		if row.exists {
			all[id] = row.Stored
		}
	})
}

// DocumentHashes implements target.Reader.
func (t *tableTarget) DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error) {
	all, err := t.DocumentVersions(ctx, generation, ids)
	return target.HashesOf(all), err
}

// Get implements target.Reader. The bodies lack the key columns.
func (t *tableTarget) Get(ctx context.Context, _ string, ids []string) (docs []target.Document, err error) {
	err = t.readRows(ctx, ids, true, func(id string, l *columnLayout, row storedRow) {
		doc := target.Document{ID: id, Version: row.Version}
		if row.exists {
			fields := make([]source.Field, len(row.values))
			for i, text := range row.values {
				fields[i] = source.Field{Name: l.values[i].Name, Value: source.Value{Kind: source.Null}}
				if text != nil {
					fields[i].Value = source.Value{Kind: source.Text, Bytes: []byte(*text)}
				}
			}
			doc.Body, _ = route.AppendDocument(nil, fields, route.Encoding{}, nil) // the session's text is UTF-8
		}
		docs = append(docs, doc)
	})
	return docs, err
}

const listSQL = `SELECT CASE WHEN s.hash IS NOT NULL THEN coalesce(s.id, s.key) END, CASE WHEN s.hash IS NULL THEN ARRAY[%s] END
	FROM %s t LEFT JOIN LATERAL (SELECT * FROM %s s WHERE s.key = %s OFFSET 0) s ON true
	WHERE t.ctid >= $1::text::tid AND t.ctid < $2::text::tid AND (s.hash IS NULL OR s.version < $3)`

const blocksSQL = `SELECT max(pg_relation_size(relid)) / current_setting('block_size')::int
	FROM (SELECT relid FROM pg_partition_tree($1::text) UNION ALL SELECT $1::text::regclass) tables`

// List implements target.Reader. It includes the rows that another program has inserted. It reads
// the table in block order, which is sequential and needs no ordering operators for the key.
func (t *tableTarget) List(ctx context.Context, _ string, belowVersion int64, pageToken string) (ids []string, next string, err error) {
	const doing = "listing the rows of"
	from, err := strconv.ParseInt(cmp.Or(pageToken, "0"), 10, 64)
	if err != nil {
		return nil, "", t.wrapWithRemedy(doing, err)
	}
	l, err := t.cachedLayout(ctx, "")
	if err != nil {
		return nil, "", t.wrapWithRemedy(doing, err)
	}

	sql := fmt.Sprintf(listSQL, joinFormatted(l.key, columnAsTextSQL), t.table, t.versionsTable(), l.keyAsTextSQL(tableColumnSQL))
	to := from + listBlocks
	err = t.withConn(ctx, func(ctx context.Context, conn *session) error {
		var blocks int64
		if err := conn.QueryRow(ctx, blocksSQL, t.table).Scan(&blocks); err != nil {
			return err
		}
		if from == 0 && to < blocks && blocks <= summaryBlocks {
			if current, err := t.allRowsReach(ctx, conn, l, belowVersion); err != nil || current {
				return err
			}
		}
		if to < blocks {
			next = strconv.FormatInt(to, 10)
		}

		rows := conn.Query(ctx, sql, fmt.Sprintf("(%d,0)", from), fmt.Sprintf("(%d,0)", to), belowVersion)
		ids, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
			var id *string
			var key []string
			if err := row.Scan(&id, &key); err != nil || id != nil {
				return *cmp.Or(id, new("")), err
			}
			return t.documentIDOfKey(l, key)
		})
		return err
	})
	return ids, next, t.wrapWithRemedy(doing, err)
}

// summarySQL compares the keys of the table with those of the versions table, by the sums of their
// 64-bit hashes. It ends at the first older version.
const summarySQL = `SELECT CASE WHEN EXISTS (SELECT FROM %[1]s WHERE version < $1 AND hash IS NOT NULL) THEN false
	ELSE (SELECT sum(hashtextextended(key, 0)) FROM %[1]s WHERE hash IS NOT NULL)
		IS NOT DISTINCT FROM (SELECT sum(hashtextextended(%s, 0)) FROM %s t) END`

// allRowsReach reports whether the store has written every row with at least the given version, as
// is usual after a load. Scanning both tables is much cheaper than looking up each row's version.
// The result is false if the scans take too long.
func (t *tableTarget) allRowsReach(ctx context.Context, conn *session, l *columnLayout, version int64) (all bool, err error) {
	var b pgx.Batch
	b.Queue("SELECT set_config('statement_timeout', '10s', true)")
	b.Queue(fmt.Sprintf(summarySQL, t.versionsTable(), l.keyAsTextSQL(tableColumnSQL), t.table), version).
		QueryRow(func(row pgx.Row) error { return row.Scan(&all) })
	if err = conn.ExecBatch(ctx, &b); sqlState(err) == canceled {
		return false, nil
	}
	return all, err
}

// documentIDOfKey returns the document ID of a row. key holds the values of the row's key columns
// in Postgres's text format.
func (t *tableTarget) documentIDOfKey(l *columnLayout, key []string) (_ string, err error) {
	var buffer source.Batch
	values := make([]source.Value, len(key))
	for i, text := range key {
		if values[i], err = pgoutput.TextDecoder(l.key[i].OID)(&buffer, []byte(text)); err != nil {
			return "", err
		}
	}
	id, err := t.cfg.Keys.AppendKey(nil, values)
	return string(id), err
}

// Count implements target.Reader.
func (t *tableTarget) Count(ctx context.Context, _ string) (n int64, err error) {
	err = t.queryCount(ctx, "SELECT count(*) FROM "+t.table, nil, &n)
	if sqlState(err) == undefinedTable {
		err = t.schemaMismatchError(ctx, "the table does not exist")
	}
	return n, t.wrapWithRemedy("counting the rows of", err)
}

// queryCount runs a query whose time grows with the table, and scans its one row into dest.
func (t *tableTarget) queryCount(ctx context.Context, sql string, args []any, dest ...any) error {
	busy := func(ctx context.Context) (bool, error) { return t.isRunning(ctx, sql) }

	return t.withConnTimeout(ctx, countTimeout, func(ctx context.Context, conn *session) error {
		var b pgx.Batch
		b.Queue("SELECT set_config('statement_timeout', $1, true)", fmt.Sprint(countTimeout.Milliseconds()))
		b.Queue(sql, args...).QueryRow(func(row pgx.Row) error { return row.Scan(dest...) })
		return redial.WhileBusy(ctx, busy, func(ctx context.Context) error { return conn.ExecBatch(ctx, &b) })
	})
}

// CountOf implements target.Reader.
func (t *tableTarget) CountOf(ctx context.Context, _ string, ids []string) (int, error) {
	query := func(l *columnLayout) string {
		return l.forEachKeySQL("SELECT FROM %s t WHERE %s", t.table, l.joinOnKeySQL())
	}

	found := make(map[string]bool, len(ids))
	err := t.queryByKey(ctx, "", ids, query, nil, func(id string, _ *columnLayout) { found[id] = true })
	return len(found), err
}

// isRunning asks over a new connection whether the server may be running a statement. It goes by
// the text, because behind a pooler a session has no backend of its own.
func (t *tableTarget) isRunning(ctx context.Context, statement string) (running bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	conn, err := t.openWritable(ctx)
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.Close() }() // nothing was written

	err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_stat_activity
		WHERE state = 'active' AND query = $1 OR pid = pg_backend_pid() AND state IS DISTINCT FROM 'active')`, // activity is hidden
		statement).Scan(&running)
	return running, err
}
