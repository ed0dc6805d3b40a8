package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source"
)

// causeRenamed is the cause of a gap, as an operator reads it.
const causeRenamed = "the table was renamed, and its existing rows were not published under the new name"

// completeNames completes the coverage that compare returned, so that each name is registered once, with what its present
// table needs. before is the coverage of the last comparison. It also returns the gaps of the renamed tables.
func (k *reconciler) completeNames(ctx context.Context, conn *pgx.Conn, before, after []source.Coverage) ([]source.Coverage, []source.Gap, error) {
	renamed := renamedTables(before, after)
	gaps, err := k.gapsOfRenamed(ctx, conn, before, renamed)
	if err != nil {
		return nil, nil, err
	}
	complete, registered := make([]source.Coverage, 0, len(after)), map[string]bool{}
	for _, c := range after {
		if id, taken := renamed[c.Table]; taken && id != c.ID { // the former table of this name, which was dropped
			continue
		}
		complete = append(complete, c)
		registered[c.Table] = true
	}
	for _, c := range before {
		if registered[c.Table] || !k.source.selector.Captures(c.Table) {
			continue
		}
		// The table that had this name has another one now. Consumers still have its rows, as those of a dropped table.
		complete = append(complete, source.Coverage{Table: c.Table}.Drop(time.Now(), k.origin.logStart()))
		registered[c.Table] = true
	}
	return complete, gaps, nil
}

// withTopics returns the coverage without the renamed tables whose topic belongs to another table. That is one that was covered before, or
// one that has the former name now: an application that puts its old events aside goes on with a new table. Their rows are skipped from
// here on, as those of other tables that are left out.
func (k *reconciler) withTopics(inv *inventory, before, after []source.Coverage) []source.Coverage {
	renamed := renamedTables(before, after)
	known, ok := k.source.selector.(topics)
	if !ok || len(renamed) == 0 {
		return after
	}
	first := slices.DeleteFunc(tablesOf(before, inv.has), func(name string) bool { return !inv.has(name) })
	refused := known.Refused(append(first, tablesOf(after, inv.has)...))
	return slices.DeleteFunc(after, func(c source.Coverage) bool { return renamed[c.Table] == c.ID && refused[c.Table] != nil })
}

// rotated returns the coverage for the next comparison. A rename and a CREATE of the old name may fall into two refreshes. rotated gives the
// first table its old name back, so both are compared together.
func (k *reconciler) rotated(inv *inventory, covered []source.Coverage) []source.Coverage {
	known, ok := k.source.selector.(topics)
	for i := range covered {
		c := &covered[i]
		oid := coveredTable(c.ID)
		was := k.source.former[oid]
		if !ok || was == "" || c.Until != "" {
			continue
		}
		if e := inv.byName(was); e != nil && e.OID != oid && known.Refused([]string{was, c.Table})[c.Table] != nil {
			c.Table = was
		}
	}
	return covered
}

// renamedTables returns, by name, the coverage id of each table that was renamed since the last comparison. A name with
// two entries counts too: earlier releases stored both tables under it.
func renamedTables(before, after []source.Coverage) map[string]string {
	was, entries := make(map[string]string, len(before)), make(map[string]int, len(after))
	for _, c := range before {
		was[c.ID] = c.Table
	}
	for _, c := range after {
		entries[c.Table]++
	}
	renamed := map[string]string{}
	for _, c := range after {
		if c.Until == "" && (was[c.ID] != c.Table || entries[c.Table] > 1) {
			renamed[c.Table] = c.ID
		}
	}
	return renamed
}

// gapsOfRenamed returns a gap for each renamed table. An empty one has none if no other table had its name: else consumers
// still have the rows of that one.
func (k *reconciler) gapsOfRenamed(ctx context.Context, conn *pgx.Conn, before []source.Coverage, renamed map[string]string) ([]source.Gap, error) {
	var gaps []source.Gap
	for _, name := range slices.Sorted(maps.Keys(renamed)) {
		if !slices.ContainsFunc(before, func(c source.Coverage) bool { return c.Table == name }) {
			empty, err := isEmpty(ctx, conn, coveredTable(renamed[name]))
			if err != nil {
				return nil, err
			}
			if empty {
				continue
			}
		}
		end, err := endOfLog(ctx, conn) // after the renaming, which the catalog shows already
		if err != nil {
			return nil, err
		}
		k.source.log.WarnContext(ctx, "a table was renamed, and its existing rows have not been published under the new name; "+
			"recording a gap (missed changes)", "table", name)
		gaps = append(gaps, source.Gap{Table: name, To: k.position(end), Cause: causeRenamed})
	}
	return gaps, nil
}

// Causes of a gap, as an operator reads them.
const (
	causeRewritten = "ALTER TABLE rewrote the table's rows, and logical decoding does not report the new values"
	causeTruncated = "a single partition was truncated, which logical decoding does not report"
)

// rewrites is used to detect tables whose rows ALTER TABLE has computed anew, as with TYPE ... USING, and partitions that
// were truncated by themselves. The server gives such a table a new file, and writes nothing into its logical log.
type rewrites struct {
	files  map[uint32]uint32 // relfilenode by table, as of the last refresh; without tables that still have their first file
	oldest int64             // the oldest transaction that was open just before that
	at     time.Time         // of that refresh
	server place
}

// resumeRewrites lets a run go on with what the last one has seen, if that was a moment ago: such a table can end a run, for
// example because a column has another type now.
func (k *reconciler) resumeRewrites() {
	const moment = time.Minute // after a longer time, VACUUM FULL and ANALYZE may look like TRUNCATE
	last := k.source.rewrites.Load()
	if last != nil && last.server.system == k.origin.system && last.server.timeline == k.origin.timeline && time.Since(last.at) < moment {
		k.rewrites = *last
	}
}

func queryFiles(ctx context.Context, conn *pgx.Conn) (map[uint32]uint32, error) {
	rows, err := conn.Query(ctx, `SELECT oid, relfilenode FROM pg_class WHERE relkind = 'r' AND relpersistence = 'p' AND relfilenode <> oid AND oid >= 16384`)
	if err != nil {
		return nil, err
	}
	files := map[uint32]uint32{}
	var table, file uint32
	_, err = pgx.ForEachRow(rows, []any{&table, &file}, func() error {
		files[table] = file
		return nil
	})
	return files, err
}

// queryRewritten returns those of the covered tables whose rows ALTER TABLE has computed anew since the transaction lastInspection, in the table
// or in one of its partitions: a column was altered, and the rows are no older. files are the tables and partitions with a new file. TRUNCATE
// alters no column. VACUUM FULL and CLUSTER may do so, to clear what ADD COLUMN ... DEFAULT has noted, but the rows keep their age.
func queryRewritten(ctx context.Context, conn *pgx.Conn, covered, files []uint32, lastInspection int64) (map[uint32]bool, error) {
	rows, err := conn.Query(ctx, `SELECT root, format('%I.%I', n.nspname, c.relname)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		CROSS JOIN LATERAL (SELECT coalesce(pg_partition_root(c.oid)::oid, c.oid) AS root) whole
		WHERE root = ANY($1::oid[]) AND c.oid = ANY($2::oid[]) AND EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0
			AND age(a.xmin) <= age(($3::bigint & 4294967295)::text::xid))`, covered, files, lastInspection)
	if err != nil {
		return nil, err
	}
	var root uint32
	var name string
	altered := map[string]uint32{}
	if _, err := pgx.ForEachRow(rows, []any{&root, &name}, func() error { altered[name] = root; return nil }); err != nil {
		return nil, err
	}
	found, began := map[uint32]bool{}, time.Now()
	for name, root := range altered {
		switch {
		case found[root]:
		case time.Since(began) > coverTimeout/3: // there may be thousands of empty partitions, and the server may be far away
			found[root] = true
		default:
			if found[root], err = computedAnew(ctx, conn, name, lastInspection); err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

// computedAnew reports whether the first row of a table, given as SQL, is no older than a transaction. It returns false for an empty table,
// and true if the server does not say it: the table may be locked, or the role may not read all of its rows.
func computedAnew(ctx context.Context, conn *pgx.Conn, table string, lastInspection int64) (bool, error) {
	// The server runs statements that it gets together as one transaction. With row_security off, it refuses to leave out rows.
	const first = "SET LOCAL row_security = off; SET LOCAL lock_timeout = 100; SELECT age(xmin) <= age('%d'::xid) FROM ONLY %s LIMIT 1"
	results, err := conn.PgConn().Exec(ctx, fmt.Sprintf(first, uint32(lastInspection), table)).ReadAll()
	var refused *pgconn.PgError
	if errors.As(err, &refused) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	rows := results[len(results)-1].Rows
	return len(rows) > 0 && string(rows[0][0]) == "t", nil
}

// queryTruncated returns the partition roots of those tables that were truncated by themselves. All have got a new file since
// the last refresh, which began some time ago. VACUUM FULL and CLUSTER write one too, but they count the rows, whose number is
// unknown after TRUNCATE until the next ANALYZE. A table that was analyzed meanwhile counts as truncated.
//
// TRUNCATE of the root, which the log holds, truncates all partitions in one transaction. If there is only one partition, the
// two statements cannot be told apart, and there is a gap after both.
func queryTruncated(ctx context.Context, conn *pgx.Conn, tables []uint32, ago time.Duration) (map[uint32]bool, error) {
	rows, err := conn.Query(ctx, `SELECT root FROM (
			SELECT pg_partition_root(oid)::oid AS root, xmin::text AS changed, oid = ANY($1::oid[]) AND (reltuples < 0 OR
				coalesce(greatest(pg_stat_get_last_analyze_time(oid), pg_stat_get_last_autoanalyze_time(oid)) > clock_timestamp() - $2::interval, false)) AS truncated
			FROM pg_class WHERE relispartition AND relkind = 'r') part
		GROUP BY root HAVING bool_or(truncated) AND NOT (bool_and(truncated) AND count(*) > 1 AND count(DISTINCT changed) = 1)`, tables, ago)
	if err != nil {
		return nil, err
	}
	return collectTables(rows)
}

func collectTables(rows pgx.Rows) (map[uint32]bool, error) {
	found := map[uint32]bool{}
	var table uint32
	_, err := pgx.ForEachRow(rows, []any{&table}, func() error {
		found[table] = true
		return nil
	})
	return found, err
}

// noteRewrites registers a gap for each covered table whose rows were computed anew, or truncated with a partition, since the last call.
func (k *reconciler) noteRewrites(ctx context.Context, conn *pgx.Conn, oldest int64) error {
	now := time.Now()
	files, err := queryFiles(ctx, conn)
	if err != nil {
		return classify(err, "looking for rewritten tables")
	}
	var other []uint32
	for table, file := range files {
		if k.rewrites.files != nil && k.rewrites.files[table] != file {
			other = append(other, table)
		}
	}
	if len(other) > 0 {
		var covered []uint32
		for _, c := range k.memory.Covered() {
			covered = append(covered, coveredTable(c.ID))
		}
		found, err := queryRewritten(ctx, conn, covered, other, k.rewrites.oldest)
		if err != nil {
			return classify(err, "looking for rewritten tables")
		}
		// A busy server looks at its clock some time after this: without the second more, it could miss an ANALYZE right after the last refresh.
		truncated, err := queryTruncated(ctx, conn, other, time.Since(k.rewrites.at)+time.Second)
		if err != nil {
			return classify(err, "looking for truncated partitions")
		}
		if err := k.recordRewritten(ctx, conn, found, truncated); err != nil {
			return err
		}
	}
	k.rewrites = rewrites{files, oldest, now, k.origin}
	seen := k.rewrites
	k.source.rewrites.Store(&seen)
	return nil
}

func (k *reconciler) recordRewritten(ctx context.Context, conn *pgx.Conn, rewritten, truncated map[uint32]bool) error {
	covered := k.memory.Covered()
	var gaps []source.Gap
	for _, c := range covered {
		var err error
		switch table := coveredTable(c.ID); {
		case rewritten[table]:
			gaps, err = k.appendGap(ctx, conn, gaps, c, causeRewritten)
		case truncated[table] && c.Until == "": // also if the whole table is empty now: consumers still have the rows
			gaps, err = k.appendGapUntilNow(ctx, conn, gaps, c, causeTruncated)
		}
		if err != nil {
			return err
		}
	}
	if len(gaps) == 0 {
		return nil
	}
	return k.memory.Cover(ctx, covered, gaps)
}
