package backfill

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	// maxPageBlocks is how many blocks one page of recent rows scans, in all partitions together.
	maxPageBlocks = 1024
	// sampleBlocks is about how many blocks are read to tell whether most rows are recent.
	sampleBlocks = 100
)

var _ source.RecentReader = (*Reader)(nil)

// recentPlan holds what is needed to scan the heap of one table. Its key is ctid and tableoid, so a
// page reads the same range of blocks in each partition. It reads them through the parent, because
// the role may have no privileges on the partitions.
type recentPlan struct {
	pagePlan

	quoted string   // the table, with ONLY unless it has partitions
	extra  []string // see source.RecentPage.Columns
	blocks []int64  // the size of each partition
}

// heapCursor is where a scan of the heap continues. Its JSON is stored in Raft.
type heapCursor struct {
	// These fields identify the last row that was read. Offsets start at 1.
	Block     int64  `json:"block"`
	Offset    int    `json:"offset"`
	Partition uint32 `json:"partition"`

	Span int64 `json:"span"` // blocks of the next page; fewer where many rows are recent
	// End is the size in blocks when the scan began. Later blocks hold only rows that the stream
	// delivers, and the scan might never catch up with them.
	End int64 `json:"end"`
}

// NextRecent implements source.RecentReader.
func (r *Reader) NextRecent(ctx context.Context, page source.RecentPage, b *source.Batch) (progress source.Progress, err error) {
	b.Reset()

	err = r.whileServerIsBusy(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, pageTimeout)
		defer cancel()

		progress, err = r.readRecentPage(ctx, page, b)
		return err
	})
	return progress, server.Classify(err, "reading the recently changed rows of "+page.Table)
}

func (r *Reader) readRecentPage(ctx context.Context, page source.RecentPage, b *source.Batch) (source.Progress, error) {
	since, err := server.ParseHorizon(page.Since)
	if err != nil {
		return source.Progress{}, err
	}
	plan, err := r.getOrBuildRecentPlan(ctx, page)
	if err != nil {
		return source.Progress{}, err
	}

	// A frozen row keeps its xmin, which seems to be in the future once it is 2^31 transactions
	// old.
	recent := fmt.Sprintf("age(xmin) BETWEEN 0 AND (SELECT age('%d'::xid))", since.Xmin&math.MaxUint32)

	at := heapCursor{Span: maxPageBlocks, End: slices.Max(append(plan.blocks, 0))}
	if page.After != "" {
		err = json.Unmarshal([]byte(page.After), &at)
	} else if worth, err := r.isWorthScanning(ctx, plan, since, recent); !worth {
		return source.Progress{Total: plan.total}, err
	}
	if err != nil {
		return source.Progress{}, fmt.Errorf("resuming: %w", fmt.Errorf("at %s: %w", page.After, err))
	}

	end := min(at.End, at.Block+max(1, at.Span/plan.partitionsWithBlock(at.Block)))
	sql := fmt.Sprintf("SELECT true, %s FROM %s WHERE ctid >= '(%d,%d)' AND ctid < '(%d,0)' AND %s AND (ctid, tableoid) > ('(%[3]d,%[4]d)'::tid, %[7]d::oid) "+
		"ORDER BY ctid, tableoid LIMIT %d", strings.Join(slices.Concat(plan.wanted, plan.key), ", "), plan.quoted, at.Block, at.Offset, end, recent, at.Partition, page.Limit)

	progress := source.Progress{Total: plan.total}
	last, err := plan.fetchRows(ctx, r.conn, sql, nil, b, &progress)
	if err != nil {
		return progress, err
	}

	next := heapCursor{Block: end, Span: min(2*at.Span, maxPageBlocks), End: at.End}
	if progress.More || progress.Read == page.Limit {
		next.Span = max(1, at.Span/2)
		if _, err := fmt.Sscanf(string(last[0])+string(last[1]), "(%d,%d)%d", &next.Block, &next.Offset, &next.Partition); err != nil {
			return progress, fmt.Errorf("parsing the ctid %s: %w", last[0], err)
		}
	}

	cursor, err := json.Marshal(next)
	progress.Last = string(cursor)
	progress.More = next.Block < next.End
	return progress, err
}

// isWorthScanning is false if the horizon is too old to be compared with 32-bit transaction IDs, or
// if most rows of a large table are recent.
func (r *Reader) isWorthScanning(ctx context.Context, plan *recentPlan, since server.Horizon, recent string) (worth bool, err error) {
	sql := fmt.Sprintf("SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint - %d < %d", since.Xmin, math.MaxInt32)

	var blocks int64
	for _, n := range plan.blocks {
		blocks += n
	}
	if blocks > sampleBlocks {
		sql += fmt.Sprintf(" AND (SELECT 2 * count(*) FILTER (WHERE %s) <= count(*) FROM %s TABLESAMPLE SYSTEM (%g))",
			recent, plan.quoted, 100*sampleBlocks/float64(blocks))
	}

	err = r.conn.QueryRow(ctx, sql).Scan(&worth)
	return worth, err
}

// partitionsWithBlock returns how many partitions reach a block, but at least 1.
func (p *recentPlan) partitionsWithBlock(block int64) (n int64) {
	for _, size := range p.blocks {
		if size > block {
			n++
		}
	}
	return max(1, n)
}

const heapSizesSQL = catalog.PartitionTreeSQL + `
	SELECT ARRAY (SELECT coalesce(pg_relation_size(oid), 0) / current_setting('block_size')::int FROM tree), (SELECT ` + rowEstimateSQL + `)`

// getOrBuildRecentPlan returns the cached plan for a table, or builds a new one. The table needs no
// key.
func (r *Reader) getOrBuildRecentPlan(ctx context.Context, page source.RecentPage) (*recentPlan, error) {
	known := r.recent
	if known != nil && page.After != "" && known.table.Name == page.Table && slices.Equal(known.extra, page.Columns) && time.Since(known.createdAt) < planTTL {
		return known, nil
	}

	t, err := catalog.Find(ctx, r.conn, page.Table, catalog.FixDroppedTable)
	if err != nil {
		return nil, err
	}

	columns := t.ColumnNames()
	wanted, err := r.selector.WantedColumns(page.Table, columns, t.DefaultKey(r.selector))
	if err != nil {
		return nil, fmt.Errorf("choosing the columns: %w", err)
	}
	for _, name := range page.Columns {
		if slices.Contains(columns, name) && !slices.Contains(wanted, name) {
			wanted = append(slices.Clip(wanted), name)
		}
	}

	types, err := t.ColumnTypes(ctx, r.conn)
	if err != nil {
		return nil, err
	}

	plan := &recentPlan{quoted: t.FromClause(), extra: page.Columns, pagePlan: pagePlan{
		table: &source.Table{Name: page.Table, Columns: wanted, PrimaryKey: t.DefaultKey(r.selector)}, key: []string{"ctid", "tableoid"}, createdAt: time.Now(),
	}}
	for _, name := range wanted {
		plan.wanted = append(plan.wanted, server.QuoteName(name))
		plan.table.Types = append(plan.table.Types, types[name])
	}

	if err := r.conn.QueryRow(ctx, heapSizesSQL, t.OID).Scan(&plan.blocks, &plan.total); err != nil {
		return nil, err
	}

	r.recent = plan
	return plan, nil
}
