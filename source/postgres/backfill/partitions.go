package backfill

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// partitionCursor is source.Page.After for source.Page.Partitions. The arrived partitions are read
// first, one after the other, and then the departed ones.
type partitionCursor struct {
	Part int `json:"part"` // index in the two lists together
	// Scanning is set while the whole table is read, for this and all further arrived partitions.
	Scanning bool   `json:"scanning,omitempty"`
	After    string `json:"after,omitempty"` // the last key that was read
}

// partition is what the catalog says of a relation that is, or was, a partition of a table.
type partition struct {
	Constraint string // the condition that its rows meet
	Name       string // quoted
	IsAttached bool
	IsReadable bool // by its own name
}

// partitionsSQL describes the relations $2 that exist. $1 is their table, and $3 its children.
// pg_get_partition_constraintdef locks a partition until the transaction ends, so the name that
// follows it stays that partition's.
const partitionsSQL = `SELECT coalesce(pg_get_partition_constraintdef(c.oid), CASE WHEN c.oid = ANY($3::oid[]) THEN 'tableoid = ' || c.oid END, 'true'),
		c.oid::regclass::text, coalesce(pg_partition_root(c.oid), c.oid) = $1::oid OR (c.oid = ANY($3::oid[])) IS TRUE,
		has_schema_privilege(c.relnamespace, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') AND NOT row_security_active(c.oid)
	FROM pg_class c WHERE c.oid = ANY($2::oid[]) AND c.relkind = 'r'`

// partitionPage reads one page of a table's partitions, inside a transaction.
type partitionPage struct {
	conn   *pgx.Conn
	plan   *pagePlan
	whole  rowSet   // the table
	key    []string // the quoted columns of the message key
	page   source.Page
	batch  *source.Batch
	cursor partitionCursor

	progress source.Progress
}

func (r *Reader) readPartitionPage(ctx context.Context, plan *pagePlan, whole rowSet, page source.Page, b *source.Batch) (source.Progress, error) {
	p := partitionPage{
		conn:     r.conn,
		plan:     plan,
		whole:    whole,
		key:      slicesx.Map(r.selector.Key(page.Table, plan.table.PrimaryKey), server.QuoteName),
		page:     page,
		batch:    b,
		progress: source.Progress{Last: page.After, Shape: plan.shape, Total: -1},
	}

	if page.After != "" {
		if err := json.Unmarshal([]byte(page.After), &p.cursor); err != nil {
			return p.progress, fmt.Errorf("resuming the partitions of %s at %s: %w", page.Table, page.After, err)
		}
	}

	parts := len(page.Partitions.Arrived) + len(page.Partitions.Departed)
	if p.cursor.Part >= parts {
		return p.progress, nil
	}
	if err := p.read(ctx); err != nil {
		return p.progress, plan.classifyReadError(err, page, r.conn.Config().User)
	}

	cursor, err := json.Marshal(p.cursor)
	p.progress.Last = string(cursor)
	p.progress.More = p.cursor.Part < parts
	return p.progress, err
}

// read reads the page, and advances the cursor.
func (p *partitionPage) read(ctx context.Context) error {
	if p.cursor.Part < len(p.page.Partitions.Arrived) {
		return pgx.BeginFunc(ctx, p.conn, func(pgx.Tx) error { return p.readArrived(ctx) })
	}

	// The owner may have altered a departed table in any way. Its rows only hasten the repair of
	// the gap that it has left.
	err := pgx.BeginFunc(ctx, p.conn, func(pgx.Tx) error { return p.readDeparted(ctx) })
	if _, rejected := errors.AsType[*pgconn.PgError](err); rejected && !p.conn.IsClosed() {
		p.batch.Reset()
		p.endPart()
		return nil
	}
	return err
}

func (p *partitionPage) readArrived(ctx context.Context) error {
	if p.cursor.Scanning {
		return p.scanTable(ctx)
	}

	found, err := p.describe(ctx, p.page.Partitions.Arrived[p.cursor.Part])
	switch {
	case err != nil:
		return err
	case len(found) == 0 || !found[0].IsAttached:
		p.endPart()
		return nil
	case found[0].IsReadable:
		return p.fetch(ctx, rowSet{from: "ONLY " + found[0].Name, mayTie: p.whole.mayTie}, "")
	}

	throughParent := p.whole
	throughParent.filter = found[0].Constraint
	isPruned, err := p.readsOnePartition(ctx, throughParent)
	switch {
	case err != nil:
		return err
	case isPruned:
		return p.fetch(ctx, throughParent, "")
	}

	p.cursor = partitionCursor{Part: p.cursor.Part, Scanning: true}
	return p.scanTable(ctx)
}

// readsOnePartition reports whether the server's plan leaves out all other partitions. It cannot do
// that for the constraint of a hash partition.
func (p *partitionPage) readsOnePartition(ctx context.Context, rows rowSet) (bool, error) {
	explained := p.conn.PgConn().ExecParams(ctx, "EXPLAIN (FORMAT JSON) SELECT FROM "+rows.from+" WHERE "+rows.filter, nil, nil, nil, nil).Read()
	if explained.Err != nil {
		return false, explained.Err
	}
	return strings.Count(string(explained.Rows[0][0]), `"Relation Name":`) <= 1, nil
}

// scanTable reads a page of the whole table, and keeps the rows of the remaining arrived partitions.
func (p *partitionPage) scanTable(ctx context.Context) error {
	found, err := p.describe(ctx, p.page.Partitions.Arrived[p.cursor.Part:]...)
	if err != nil {
		return err
	}

	var constraints []string
	for _, one := range found {
		if one.IsAttached {
			constraints = append(constraints, "("+one.Constraint+")")
		}
	}
	if len(constraints) == 0 {
		p.endPart()
		return nil
	}

	p.progress.Scanned = true
	return p.fetch(ctx, p.whole, strings.Join(constraints, " OR "))
}

// readDeparted reads the rows of a detached table whose keys the partitioned table lacks.
func (p *partitionPage) readDeparted(ctx context.Context) error {
	oid := p.page.Partitions.Departed[p.cursor.Part-len(p.page.Partitions.Arrived)]
	found, err := p.describe(ctx, oid)
	if err != nil {
		return err
	}

	heaps, err := catalog.Heaps(ctx, p.conn, oid)
	if err != nil {
		return err
	}
	canPage := slices.ContainsFunc(heaps, func(h catalog.Heap) bool { return h.OID == oid && h.HasUniqueIndexInOrderOf(p.plan.order) })

	leading := p.plan.key[:min(len(p.key), len(p.plan.key))]
	isKeyIndexed := len(p.key) > 0 && slices.Equal(slicesx.SortedSet(p.key), slicesx.SortedSet(leading))
	if len(found) == 0 || found[0].IsAttached || !found[0].IsReadable || !canPage || !isKeyIndexed {
		p.endPart()
		return nil
	}

	// OFFSET 0 keeps the server from hashing the keys of the whole table for each page.
	matches := slicesx.Map(p.key, func(column string) string { return "present." + column + " = departed." + column })
	isGone := fmt.Sprintf("NOT EXISTS (SELECT FROM (SELECT %s FROM %s) present WHERE %s OFFSET 0)",
		strings.Join(p.key, ", "), p.whole.from, strings.Join(matches, " AND "))
	if err := p.fetch(ctx, rowSet{from: "ONLY " + found[0].Name + " departed"}, isGone); err != nil {
		return err
	}

	for i := range p.batch.Changes {
		c := &p.batch.Changes[i]
		c.Op = kafkasync.Deleted
		c.Old, c.New = c.New, nil
	}
	return nil
}

func (p *partitionPage) describe(ctx context.Context, oids ...uint32) ([]partition, error) {
	return server.Collect(ctx, p.conn, pgx.RowToStructByPos[partition], partitionsSQL, p.plan.definition.OID, oids, p.plan.children)
}

// fetch reads the rows after the cursor, and keeps those that meet a condition.
func (p *partitionPage) fetch(ctx context.Context, rows rowSet, where string) error {
	sql, args, err := p.plan.pageSQL(rows, source.Page{Where: where, After: p.cursor.After, Limit: p.page.Limit})
	if err != nil {
		return err
	}

	last, err := p.plan.fetchRows(ctx, p.conn, sql, args, p.batch, &p.progress)
	if err != nil {
		return err
	}

	if !p.progress.More && p.progress.Read < p.page.Limit {
		p.endPart()
		return nil
	}
	p.cursor.After, err = p.plan.encodeCursor(last)
	return err
}

// endPart moves the cursor to the next partition that is not read yet.
func (p *partitionPage) endPart() {
	next := p.cursor.Part + 1
	if p.cursor.Scanning {
		next = len(p.page.Partitions.Arrived)
	}
	p.cursor = partitionCursor{Part: next}
}
