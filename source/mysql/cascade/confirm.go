package cascade

import (
	"context"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// The read view and the delta yield candidates: rows that a cascade may have deleted or updated.
// They can be wrong, because the exact snapshot of a read view is unknown. To publish the delete of
// a row that exists would lose data. So each candidate is read again by its key, and only the
// difference from its current state is published.

// confirm reads the candidates by key, and turns them into changes.
//
// It first waits for all transactions that the stream has read, and not only for the parents'. One
// of them may have inserted a row with a candidate's key, which would otherwise seem to be gone.
func (f *Follower) confirm(ctx context.Context) {
	limited, cancel := context.WithTimeoutCause(ctx, f.Limits.RoundTime, errTooSlow)
	defer cancel()

	var refusals map[*table]error
	var stamp history.Stamp

	err := f.connection.use(limited, func(c *server.Session) (err error) {
		if refusals, err = f.readCandidates(limited, c); err == nil {
			stamp, err = history.NewStamp(limited, c)
		}
		return err
	})
	if err != nil {
		f.changes = nil
		for _, p := range f.round.components {
			f.missWork(ctx, p, err)
		}
		return
	}

	for _, w := range f.round.work {
		for t := range w.consulted {
			t.consulted = stamp
		}
		for _, count := range w.traced {
			f.Status.followed.Add(uint64(count))
		}
	}
	for t, why := range refusals {
		f.Status.missed.Add(1)
		f.misses.add(why, t.name)
	}

	for i := range f.changes {
		f.changes[i].Place = f.commit.Pos
		f.changes[i].Committed = f.commit.At
	}
}

// readCandidates sets f.changes. It leaves out the tables that the server refuses to read, as after
// DDL that the stream has yet to reach.
func (f *Follower) readCandidates(ctx context.Context, c *server.Session) (refusals map[*table]error, err error) {
	f.changes = nil

	tables, byTable := f.round.candidatesByTable()
	tables = slicesx.Filter(tables, func(t *table) bool { return f.Coverage.Publishes(t.name) })
	if len(tables) == 0 {
		return nil, nil
	}

	if err := awaitVisible(ctx, c, f.Cursor.ReadPosition()); err != nil {
		return nil, err
	}

	refusals = map[*table]error{}
	left := budget{2 * f.Limits.Rows, 2 * f.Limits.RoundBytes} // a changed key makes two candidates

	for _, t := range tables {
		current, err := t.readByKey(ctx, c, byTable[t], &left)
		switch {
		case isRefusal(err):
			refusals[t] = err
		case err != nil:
			return nil, err
		default:
			f.Status.rowsRead.Add(uint64(len(current)))
			f.changes = append(f.changes, t.compare(byTable[t], current)...)
		}
	}

	return refusals, nil
}

// readByKey returns the rows that now have the keys of some candidates.
func (t *table) readByKey(ctx context.Context, c *server.Session, candidates []candidate, b *budget) (current []row, err error) {
	keys := map[rowID]row{}
	for _, one := range candidates {
		keys[t.idOf(one.row)] = one.row.pick(t.key)
	}

	for some := range slices.Chunk(slices.Collect(maps.Values(keys)), maxValuesPerStatement) {
		found, err := t.selectRows(ctx, c, t.selectSQL(t.key, some, b.rows+1), b)
		if err != nil {
			return nil, err
		}
		current = append(current, found...)
	}

	return current, nil
}

// compare returns the changes that lead from each candidate to the current row with its key. A row
// that is still as it was needs none: if it was gone meanwhile, the binlog has its insert.
func (t *table) compare(candidates []candidate, current []row) []source.Change {
	living := t.byID(current)

	var deletes, others []source.Change
	known := map[rowID]bool{}   // the keys of the candidates
	created := map[rowID]bool{} // those that a cascade has made
	compared := map[string]bool{}

	for _, c := range candidates {
		id := t.idOf(c.row)
		now := living[id]
		known[id] = true

		if now != nil && c.isNew && !created[id] {
			created[id] = true
			others = append(others, t.change(kafkasync.Created, nil, now))
		}

		encoded := c.row.encode()
		switch {
		case compared[encoded]:
		case now == nil:
			deletes = append(deletes, t.change(kafkasync.Deleted, c.row, nil))
		case !slices.EqualFunc(c.row, now, source.Value.Equal):
			others = append(others, t.change(kafkasync.Updated, c.row, now))
		}
		compared[encoded] = true
	}

	// The server may store a new key in another form than its parent has, such as without padding.
	for _, r := range current {
		if !known[t.idOf(r)] {
			others = append(others, t.change(kafkasync.Created, nil, r))
		}
	}

	changes := slices.Concat(deletes, others)
	if t.isTracked {
		changes = t.withEffects(changes, candidates, living)
	}

	published := func(r row) row { return r[:min(len(r), len(t.published.Columns))] }
	for i := range changes {
		c := &changes[i]
		c.Old, c.New = published(c.Old), published(c.New)
	}
	return changes
}

func (t *table) byID(rows []row) map[rowID]row {
	byID := map[rowID]row{}
	for _, r := range rows {
		byID[t.idOf(r)] = r
	}
	return byID
}

func (t *table) change(op kafkasync.Op, old, now row) source.Change {
	return source.Change{Table: t.published, Op: op, Old: old, New: now}
}
