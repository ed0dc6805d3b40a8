package cascade

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// TableMap is a table map event. It caches how the Follower decodes the rows that follow it.
type TableMap struct {
	Name  string
	Parse func() (*replication.TableMapEvent, error)

	table  *table // for which the layout was built
	layout *rows.Layout
	err    error
}

// Flags of a rows event.
const (
	noForeignKeyChecks = 1 << 1
	logsCascades       = 1 << 4 // since MySQL 9.6
	flagsOffset        = 6
)

var (
	errPartialImage = errors.New("the binlog lacks a column of a key, because binlog_row_image is not FULL")
	errStatement    = errors.New("the binlog lacks the rows that a statement has changed")
	errNoGTIDs      = errors.New("the server has no GTIDs")
)

// Watches reports whether the Follower needs the rows of a table.
func (f *Follower) Watches(table string) bool { return f.schema.graph.tables[table] != nil }

// ObserveRows must be called once for each rows event, of any table.
func (f *Follower) ObserveRows(ctx context.Context, m *TableMap, kind replication.EventType, body []byte) error {
	flags := body[flagsOffset]
	isLogged := flags&logsCascades != 0 && f.Server.Server.Flavour == server.MySQL
	inserts, deletes := classify(kind)

	mayCascade := !inserts && !isLogged && flags&noForeignKeyChecks == 0
	if mayCascade {
		if err := f.activate(ctx); err != nil {
			return err
		}
		f.schema.parentEvents++
	}

	t := f.schema.graph.tables[m.Name]
	if t == nil {
		return nil
	}
	t.definition.observed = true

	if len(t.parents) == 0 && (!mayCascade || len(t.effects(deletes)) == 0 && !t.isVersioned()) {
		return nil
	}

	err := m.decode(t, f.Server.Server.Flavour == server.MariaDB, kind, body, func(old, now row) error { return f.observeRow(ctx, t, old, now, mayCascade) })
	if err == nil {
		return nil
	}

	if mayCascade {
		for _, e := range t.allEffects() {
			if e.deletes == deletes || t.isVersioned() {
				f.miss(ctx, e, err)
			}
		}
	}
	if slices.ContainsFunc(t.parents, func(l *link) bool { return l.problem == "" }) {
		f.forget(ctx)
	}

	return nil
}

func classify(kind replication.EventType) (inserts, deletes bool) {
	switch kind {
	case replication.WRITE_ROWS_EVENTv1, replication.WRITE_ROWS_EVENTv2, replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1:
		return true, false
	case replication.DELETE_ROWS_EVENTv1, replication.DELETE_ROWS_EVENTv2, replication.MARIADB_DELETE_ROWS_COMPRESSED_EVENT_V1:
		return false, true
	default:
		return false, false
	}
}

func (m *TableMap) decode(t *table, mariaDB bool, kind replication.EventType, body []byte, each func(old, now row) error) error {
	if m.table != t {
		m.table = t
		m.layout, m.err = t.newLayout(m, mariaDB)
	}
	if m.err != nil {
		return m.err
	}

	return m.layout.DecodeRows(kind, body, func(old, now []source.Value) error { return each(old, now) })
}

// newLayout returns the decoder of the table's rows.
func (t *table) newLayout(m *TableMap, mariaDB bool) (*rows.Layout, error) {
	switch {
	case t.definition.table == nil:
		return nil, fmt.Errorf("the columns of %s are unknown", t.name)
	case t.isVersioned():
		return nil, fmt.Errorf("%s is system-versioned", t.name)
	}

	event, err := m.Parse()
	if err != nil {
		return nil, err
	}

	info, named, err := rows.TableInfoOf(event, mariaDB)
	if err != nil {
		return nil, err
	}

	current := describe(t.definition.table)
	if named {
		info.CompleteFromCatalog(current)
	} else {
		info = current
		for mariaDB && len(info.Columns) < len(event.ColumnType) { // the hash of a long unique key
			info.Columns = append(info.Columns, rows.ColumnInfo{DataType: "bigint"})
		}
	}

	logged := info.Definition().Columns
	return rows.NewLayout(event, info, slicesx.Map(t.columns, func(c catalog.Column) int { return slices.Index(logged, c.Name) }))
}

func describe(t *catalog.Table) *rows.TableInfo {
	return &rows.TableInfo{Columns: slicesx.Map(t.Columns, func(c catalog.Column) rows.ColumnInfo {
		info := rows.DescribeColumn(c.Name, c.DataType, c.Type, c.Charset)
		info.Fraction = c.Fraction
		return info
	})}
}

// observeRow remembers a child, and queues what the change of a parent sets off. old is nil for an
// insert, and now for a delete. Both are valid only during the call.
func (f *Follower) observeRow(ctx context.Context, t *table, old, now row, mayCascade bool) error {
	if err := t.complete(old, now); err != nil {
		return err
	}
	if old != nil && now != nil && slices.EqualFunc(old, now, source.Value.Equal) {
		return nil
	}
	f.number++

	if len(t.parents) > 0 && !f.blind && f.usesViews() {
		f.memory.remember(t, old, now, f.number)
	}

	if mayCascade {
		for _, c := range t.changesOf(old, now, f.number) {
			f.queue(ctx, c)
		}
	}

	switch {
	case f.memory.bytes > f.Limits.MemoryBytes:
		f.forget(ctx)
	case len(f.round.queued) >= maxQueued:
		f.collect(ctx)
	}
	return nil
}

// complete copies into an after image the values that it omits because they have not changed. It
// fails if an image lacks a column of a key.
func (t *table) complete(old, now row) error {
	for i := range min(len(old), len(now)) {
		if now[i].Kind == source.Absent {
			now[i] = old[i]
		}
	}

	for _, slot := range t.needed {
		if old != nil && old[slot].Kind == source.Absent || now != nil && now[slot].Kind == source.Absent {
			return errPartialImage
		}
	}
	return nil
}

func (f *Follower) queue(ctx context.Context, c parentChange) {
	switch {
	case c.problem != "":
		f.miss(ctx, c.effect, errors.New(c.problem))
		return
	case !f.usesViews():
		f.miss(ctx, c.effect, errNoGTIDs)
		return
	case f.blind:
		f.miss(ctx, c.effect, errNoView)
		return
	}

	if len(f.round.queued) == 0 {
		f.round.before = f.Cursor.ReadPosition().Clone()
	}

	c.old = c.old.clone()
	if c.now != nil {
		c.now = c.now.clone()
	}
	f.round.queued = append(f.round.queued, c)
	f.memory.rememberEmptied(c)
}

// ObserveUnreadRows must be called if rows of some tables have changed that the stream cannot read.
func (f *Follower) ObserveUnreadRows(ctx context.Context, mayHaveChanged func(table string) bool) {
	f.schema.parentEvents++

	for name, t := range f.schema.graph.tables {
		if !mayHaveChanged(name) {
			continue
		}

		f.forget(ctx)
		for _, e := range t.allEffects() {
			f.miss(ctx, e, errStatement)
		}
	}
}

// ObserveRollback must be called if the binlog takes back rows of the open transaction, which may
// have replaced the true ones in the memory.
func (f *Follower) ObserveRollback(ctx context.Context) {
	if f.number != f.settled {
		f.forget(ctx)
	}
}
