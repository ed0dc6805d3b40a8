package cascade

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Each row event of a table in the graph matters in two ways. As the change of a child, it must be
// added to the delta. As the delete or key change of a parent, it must be queued for a lookup,
// unless its flags say that foreign key checks were off, or that the server has logged the cascade.
// An event that cannot be decoded makes the delta incomplete.

// Flags of a rows event.
const (
	noForeignKeyChecks = 1 << 1
	logsCascades       = 1 << 4 // since MySQL 9.6
	flagsOffset        = 6
)

var (
	errPartialImage = errors.New("the binlog lacks a column of a key, because binlog_row_image is not FULL")
	errMemoryFull   = errors.New("the application had just written more children than the pipeline can remember")
	errStatement    = errors.New("the binlog lacks the rows that a statement has changed")
)

// Watches reports whether the Follower needs the rows of a table.
func (f *Follower) Watches(table string) bool { return f.schema.graph.tables[table] != nil }

// ObserveRows must be called once for each rows event, of any table.
func (f *Follower) ObserveRows(ctx context.Context, m *TableMap, kind replication.EventType, body []byte) {
	flags := body[flagsOffset]
	isLogged := flags&logsCascades != 0 && f.Server.Server.Flavour == server.MySQL
	inserts, deletes := classify(kind)

	mayCascade := !inserts && !isLogged && flags&noForeignKeyChecks == 0
	if mayCascade {
		f.activate(ctx, nil)
		f.countParentEvent(deletes)
	}

	t := f.schema.graph.tables[m.Name]
	if t == nil {
		return
	}

	mayCascade = mayCascade && t.mayHaveEffects(deletes)
	if !mayCascade && !f.remembers(t) {
		return
	}

	err := f.decode(ctx, t, m, kind, body, func(old, now row) { f.observeRow(ctx, t, old, now, mayCascade) })
	if err == nil {
		return
	}

	if mayCascade {
		for _, e := range t.allEffects() {
			if e.deletes == deletes || t.isVersioned() {
				f.miss(ctx, e, e.problemOr(err), 1)
			}
		}
	}
	if f.remembers(t) {
		f.forget(ctx, t.component, errNoView)
	}
}

// countParentEvent notes that rows of some table were updated or deleted, which may have cascaded
// through a foreign key that the graph lacks.
func (f *Follower) countParentEvent(deletes bool) {
	f.schema.parentEvents++

	if len(f.schema.graph.unknownKeys) > 0 {
		f.misses.anyUpdate = true
		f.misses.anyDelete = f.misses.anyDelete || deletes
	}
}

// remembers reports whether the delta needs the changes of a table.
func (f *Follower) remembers(t *table) bool {
	isTraceable := func(l *link) bool { return l.problem == "" }
	return f.sinceOf(t.component) != noViews && slices.ContainsFunc(t.parents, isTraceable)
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

// observeRow remembers a child, and queues what the change of a parent sets off. old is nil for an
// insert, and now for a delete. Both are valid only during the call.
func (f *Follower) observeRow(ctx context.Context, t *table, old, now row, mayCascade bool) {
	isComplete := t.complete(old, now)
	if old != nil && now != nil && slices.EqualFunc(old, now, source.Value.Equal) {
		return
	}
	f.number++

	switch {
	case !f.remembers(t):
	case isComplete:
		f.deltas.of(t.component).remember(t, old, now, f.number)
	default:
		f.forget(ctx, t.component, errPartialImage)
	}

	if mayCascade {
		for _, c := range t.changesOf(old, now, f.number) {
			f.queue(ctx, c)
		}
	}

	switch {
	case f.deltas.total.bytes > f.Limits.MemoryBytes:
		f.forget(ctx, f.deltas.largest(), errMemoryFull)
	case f.round.queued >= maxQueued:
		f.collectAll(ctx)
	}
}

// complete copies into an after image the values that it omits because they have not changed. It
// returns false if an image lacks a column of a key.
func (t *table) complete(old, now row) bool {
	for i := range min(len(old), len(now)) {
		if now[i].Kind == source.Absent {
			now[i] = old[i]
		}
	}

	return !slices.ContainsFunc(t.needed, func(slot int) bool {
		omits := func(image row) bool { return image != nil && image[slot].Kind == source.Absent }
		return omits(old) || omits(now)
	})
}

// ObserveUnreadRows must be called if rows of some tables have changed that the stream cannot read.
func (f *Follower) ObserveUnreadRows(ctx context.Context, tables []string) {
	f.countParentEvent(true)

	for _, name := range tables {
		t := f.schema.graph.tables[name]
		if t == nil {
			continue
		}

		f.forget(ctx, t.component, errNoView)
		for _, e := range t.allEffects() {
			f.miss(ctx, e, errStatement, 1)
		}
	}
}

// Tables returns the tables whose rows the Follower needs.
func (f *Follower) Tables() []string { return slices.Collect(maps.Keys(f.schema.graph.tables)) }

// ObserveRollback must be called if the binlog takes back rows of the open transaction, which may
// have replaced the true ones in the delta.
func (f *Follower) ObserveRollback(ctx context.Context) {
	for p, m := range f.deltas.byComponent {
		if m.newest > f.settled {
			f.forget(ctx, p, errNoView)
		}
	}
}
