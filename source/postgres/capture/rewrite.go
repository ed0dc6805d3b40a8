package capture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Reasons shown to the user when a table's rows changed without row changes in the WAL.
const (
	causeRewritten = "ALTER TABLE rewrote the table's rows, and logical decoding does not report the new values"
	causeTruncated = "a single partition was truncated, which logical decoding does not report"
)

// rewriteState holds the state for detecting table rewrites by ALTER TABLE, as with TYPE ... USING,
// and truncation of single partitions. Both assign a new relfilenode, and neither appears in
// logical decoding.
type rewriteState struct {
	// relfilenodes maps table OIDs to their relfilenodes, as of the last catalog poll. It omits a
	// table that was never rewritten or truncated, whose relfilenode still equals its OID.
	relfilenodes map[uint32]uint32
	oldestXID    int64     // oldest open transaction just before the last poll
	at           time.Time // time of the last poll
	server       server.Position
	version      string // of the catalog, from before relfilenodes was read; "" if unknown
}

// rewriteWatch detects rewritten tables during one stream.
type rewriteWatch struct {
	memory source.PipelineState
	gaps   gapFinder
	start  server.Position
	last   rewriteState
	kept   *atomic.Pointer[rewriteState] // last, for the next stream
}

// restoreRewriteState continues the detection of table rewrites across a restart of the
// pipeline, by reusing the relfilenodes that the previous stream saw last. An ALTER TABLE that
// rewrites a table can itself cause the restart, for example by changing a column's type.
func (w *rewriteWatch) restoreRewriteState(start server.Position, gaps gapFinder) {
	w.start = start
	w.gaps = gaps

	// Use the previous stream's relfilenodes only if they are less than a minute old. A TRUNCATE is
	// inferred from a new relfilenode plus a recent ANALYZE. Over a longer time, VACUUM FULL and a
	// routine ANALYZE could both have run, and be mistaken for a TRUNCATE.
	last := w.kept.Load()
	if last != nil && last.server.WithLSN(0) == start.WithLSN(0) && time.Since(last.at) < time.Minute {
		w.last = *last
	}
}

func queryRelfilenodes(ctx context.Context, conn *pgx.Conn) (map[uint32]uint32, error) {
	rows, _ := conn.Query(ctx, `SELECT oid, relfilenode FROM pg_class WHERE relkind = 'r' AND relpersistence = 'p' AND relfilenode <> oid AND oid >= 16384`)

	files := map[uint32]uint32{}
	var table, file uint32
	_, err := pgx.ForEachRow(rows, []any{&table, &file}, func() error {
		files[table] = file
		return nil
	})
	return files, err
}

// queryRewrittenTables returns the captured tables that ALTER TABLE has rewritten, wholly or in one
// partition, since the transaction lastInspection. covered holds the OIDs of the captured tables,
// and files those of the tables and partitions with a new relfilenode.
//
// A table counts as rewritten if both a column definition and the rows were written since that
// transaction. This excludes the other causes of a new relfilenode. TRUNCATE changes no column
// definition. VACUUM FULL and CLUSTER can change one, because they clear the default stored by ADD
// COLUMN ... DEFAULT, but the rows keep their xmin.
func queryRewrittenTables(ctx context.Context, conn *pgx.Conn, covered, files []uint32, lastInspection int64) (map[uint32]bool, error) {
	rows, _ := conn.Query(ctx, `SELECT root, format('%I.%I', n.nspname, c.relname)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		CROSS JOIN LATERAL (SELECT coalesce(pg_partition_root(c.oid)::oid, c.oid) AS root) whole
		WHERE root = ANY($1::oid[]) AND c.oid = ANY($2::oid[]) AND EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0
			AND age(a.xmin) <= age(($3::bigint & 4294967295)::text::xid))`, covered, files, lastInspection)

	var root uint32
	var name string
	altered := map[string]uint32{}
	_, err := pgx.ForEachRow(rows, []any{&root, &name}, func() error { altered[name] = root; return nil })
	if err != nil {
		return nil, err
	}

	found := map[uint32]bool{}
	began := time.Now()
	for name, root := range altered {
		switch {
		case found[root]:
		case time.Since(began) > server.CatalogTimeout/3:
			// The catalog poll risks timing out, so assume that the table was rewritten without
			// checking the age of its rows. One query for each of thousands of empty partitions is
			// too slow on a distant server.
			found[root] = true
		default:
			if found[root], err = wereRowsRewrittenSinceXID(ctx, conn, name, lastInspection); err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

// wereRowsRewrittenSinceXID reports whether the table's first row was written by the transaction
// lastInspection or a later one. table is a quoted name. The result is false for an empty table. It
// is true if the server rejects the query: the table may be locked, or the role may not be allowed
// to read all rows.
func wereRowsRewrittenSinceXID(ctx context.Context, conn *pgx.Conn, table string, lastInspection int64) (bool, error) {
	// Statements in one simple query run as one transaction. With row_security off, the server
	// fails rather than hide rows.
	const first = "SET LOCAL row_security = off; SET LOCAL lock_timeout = 100; SELECT age(xmin) <= age('%d'::xid) FROM ONLY %s LIMIT 1"
	results, err := conn.PgConn().Exec(ctx, fmt.Sprintf(first, uint32(lastInspection), table)).ReadAll()

	if _, ok := errors.AsType[*pgconn.PgError](err); ok {
		return true, nil
	}
	if err != nil {
		return false, err
	}

	rows := results[len(results)-1].Rows
	return len(rows) > 0 && string(rows[0][0]) == "t", nil
}

// queryTruncatedPartitions returns the partitioned tables in which an individual partition was
// truncated. Logical decoding does not report that. Only the partitions in changedOIDs, which have
// a new relfilenode since the previous catalog poll, can count as truncated.
//
// VACUUM FULL and CLUSTER also assign a new relfilenode. They set reltuples, whereas TRUNCATE
// leaves it unknown until the next ANALYZE. If such a partition was analyzed since the previous
// poll, the cause cannot be told, and the partition counts as truncated.
//
// A table is left out if all its partitions were truncated in one transaction. That is taken for a
// TRUNCATE of the whole table, which is decoded normally. A table with only one partition is never
// left out, because either kind of TRUNCATE looks the same there.
func queryTruncatedPartitions(ctx context.Context, conn *pgx.Conn, changedOIDs []uint32, sinceLastPoll time.Duration) ([]uint32, error) {
	return server.Collect(ctx, conn, pgx.RowTo[uint32], `SELECT root FROM (
			SELECT pg_partition_root(oid)::oid AS root, xmin::text AS changed, oid = ANY($1::oid[]) AND (reltuples < 0 OR
				coalesce(greatest(pg_stat_get_last_analyze_time(oid), pg_stat_get_last_autoanalyze_time(oid)) > clock_timestamp() - $2::interval, false)) AS truncated
			FROM pg_class WHERE relispartition AND relkind = 'r') part
		GROUP BY root HAVING bool_or(truncated) AND NOT (bool_and(truncated) AND count(*) > 1 AND count(DISTINCT changed) = 1)`, changedOIDs, sinceLastPoll)
}

// detectTableRewrites records a gap (missed changes) for each captured table that ALTER TABLE
// rewrote, or that had a partition truncated, since the last call. version is the result of
// queryCatalogVersion, read after oldest, or "".
func (w *rewriteWatch) detectTableRewrites(ctx context.Context, conn *pgx.Conn, oldest int64, version string) error {
	now := time.Now()
	if version != "" && version == w.last.version {
		w.remember(rewriteState{w.last.relfilenodes, oldest, now, w.start, version})
		return nil
	}

	files, err := queryRelfilenodes(ctx, conn)
	if err != nil {
		return server.Classify(err, "looking for rewritten tables")
	}

	var other []uint32
	for table, file := range files {
		if w.last.relfilenodes != nil && w.last.relfilenodes[table] != file {
			other = append(other, table)
		}
	}

	if len(other) > 0 {
		covered := slicesx.Map(w.memory.CapturedTables(), func(c source.Coverage) uint32 { return parseOIDFromCapturedTableID(c.ID) })
		found, err := queryRewrittenTables(ctx, conn, covered, other, w.last.oldestXID)
		if err != nil {
			return server.Classify(err, "looking for rewritten tables")
		}

		// The query looks for an ANALYZE since the previous poll, because ANALYZE hides the signs
		// of a TRUNCATE. The extra second covers a busy server's delay in starting the query.
		truncated, err := queryTruncatedPartitions(ctx, conn, other, time.Since(w.last.at)+time.Second)
		if err != nil {
			return server.Classify(err, "looking for truncated partitions")
		}

		if err := w.recordGapsForRewrites(ctx, conn, found, truncated); err != nil {
			return err
		}
	}

	w.remember(rewriteState{files, oldest, now, w.start, version})
	return nil
}

func (w *rewriteWatch) remember(s rewriteState) {
	w.last = s
	w.kept.Store(&s)
}

func (w *rewriteWatch) recordGapsForRewrites(ctx context.Context, conn *pgx.Conn, rewritten map[uint32]bool, truncated []uint32) error {
	covered := w.memory.CapturedTables()
	var gaps []source.Gap

	for _, c := range covered {
		var err error
		switch table := parseOIDFromCapturedTableID(c.ID); {
		case rewritten[table]:
			gaps, err = w.gaps.appendGapUnlessTableEmpty(ctx, conn, gaps, c, causeRewritten)
		case slices.Contains(truncated, table) && c.Until == "":
			// Record a gap even if the table is now empty, because consumers still hold its rows.
			gaps, err = w.gaps.appendGapToEndOfWAL(ctx, conn, gaps, c, causeTruncated)
		}
		if err != nil {
			return err
		}
	}

	if len(gaps) == 0 {
		return nil
	}
	return w.memory.SaveCapturedTables(ctx, covered, gaps)
}
