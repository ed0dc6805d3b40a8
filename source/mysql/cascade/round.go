package cascade

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// One query for each deleted parent would not keep up with a bulk delete. So the changes of parents
// are queued, and their children are looked up in batches, within one budget of rows, bytes and
// time. Each connected component succeeds or fails by itself.

// round is one batch of lookups, for the cascades of some consecutive transactions.
type round struct {
	work       map[*component]*work
	components []*component // in the order of their first change; some may have lost their work since

	queued int // the number of changes whose children are not looked up yet
	left   budget
	took   time.Duration
}

// work is one component's share of a round. It succeeds or fails on its own.
type work struct {
	queued []parentChange  // whose children are not looked up yet
	before binlog.Position // the stream's position before the first of those

	candidates []candidate
	traced     map[effect]int  // counts the changes that the candidates are for
	consulted  map[*table]bool // the tables that the server was asked about
}

func newRound(l Limits) round {
	return round{work: map[*component]*work{}, left: budget{l.Rows, l.RoundBytes}}
}

func (r *round) workOf(p *component) *work {
	if r.work[p] == nil {
		r.work[p] = &work{traced: map[effect]int{}, consulted: map[*table]bool{}}
		r.components = slicesx.AppendNew(r.components, p)
	}
	return r.work[p]
}

// takeQueued returns the changes that a component has queued, and empties its queue.
func (r *round) takeQueued(w *work) []parentChange {
	queued := w.queued
	w.queued = nil
	r.queued -= len(queued)
	return queued
}

func (r *round) candidatesByTable() (tables []*table, byTable map[*table][]candidate) {
	byTable = map[*table][]candidate{}

	for _, p := range r.components {
		if r.work[p] == nil {
			continue
		}

		for _, c := range r.work[p].candidates {
			if byTable[c.table] == nil {
				tables = append(tables, c.table)
			}
			byTable[c.table] = append(byTable[c.table], c)
		}
	}

	return tables, byTable
}

var (
	errNoView  = errors.New("no read view from before it was open, as after a restart, DDL or a long lag")
	errRule    = errors.New("the table's rule does not fit its present columns")
	errTooSlow = errors.New("finding its rows took too long")
)

func (f *Follower) queue(ctx context.Context, c parentChange) {
	p := c.from.component

	switch {
	case c.problem != "":
		f.miss(ctx, c.effect, permanentError(c.problem), 1)
		return
	case f.sinceOf(p) == noViews:
		f.miss(ctx, c.effect, f.whyNoView(p), 1)
		return
	case c.old.has(source.Absent):
		f.miss(ctx, c.effect, errPartialImage, 1)
		return
	}

	w := f.round.workOf(p)
	if len(w.queued) == 0 {
		w.before = f.Cursor.ReadPosition().Clone()
	}

	c.old = c.old.clone()
	if c.now != nil {
		c.now = c.now.clone()
	}
	w.queued = append(w.queued, c)
	f.round.queued++
	f.deltas.of(p).rememberEmptied(c)
}

func (f *Follower) whyNoView(p *component) error {
	switch hindrance := f.pool.hindrance(); {
	case hindrance != nil:
		return permanentError(hindrance.why)
	case time.Since(p.invalidatedAt) < viewLifetime:
		return p.invalidatedBy
	}
	return errNoView
}

func (f *Follower) collectAll(ctx context.Context) {
	for _, p := range f.round.components {
		f.collect(ctx, p)
	}
}

// collect turns the queued changes of a component into candidates.
func (f *Follower) collect(ctx context.Context, p *component) {
	w := f.round.work[p]
	if w == nil || len(w.queued) == 0 {
		return
	}
	queued := f.round.takeQueued(w)

	began := time.Now()
	r, err := f.traceInView(ctx, p, queued)
	f.round.took += time.Since(began)

	if err != nil {
		if len(w.traced) == 0 {
			delete(f.round.work, p)
		}
		for _, c := range queued {
			f.miss(ctx, c.effect, err, 1)
		}
		if errors.Is(err, errTooLarge) || errors.Is(err, errTooSlow) { // spare the server the rest
			f.forget(ctx, p, err)
		}
		return
	}

	f.round.left = r.left
	for _, c := range queued {
		w.traced[c.effect]++
	}
	for _, c := range r.candidates {
		switch {
		case c.table.published != nil:
			w.candidates = append(w.candidates, c)
		case c.table.captured: // which is harmless if the stream skips the table too
			f.misses.add(errRule, c.table.name)
		}
	}

	for t, derived := range r.derived.byTable {
		for _, v := range derived {
			f.deltas.of(p).add(t, v)
		}
	}
	for _, e := range r.untraced {
		f.miss(ctx, e, permanentError(e.problem), 1)
	}
}

// missWork gives up all that the round has queued or traced for a component.
func (f *Follower) missWork(ctx context.Context, p *component, why error) {
	w := f.round.work[p]
	if w == nil {
		return
	}
	delete(f.round.work, p)

	for _, c := range f.round.takeQueued(w) {
		f.miss(ctx, c.effect, why, 1)
	}
	for e, count := range w.traced {
		f.miss(ctx, e, why, count)
	}
}

func (f *Follower) traceInView(ctx context.Context, p *component, queued []parentChange) (*replay, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, f.Limits.RoundTime-f.round.took, errTooSlow)
	defer cancel()

	w := f.round.work[p]
	needed := f.sinceOf(p)

	for ctx.Err() == nil {
		v := f.pool.take(needed, w.before)
		if v == nil {
			return nil, f.whyNoView(p)
		}

		wasLocked := !v.lockedSince.IsZero()
		old := lookups{v, collations{&f.connection}, f.Status, w.consulted}
		r, err := trace(ctx, queued, f.deltas.of(p), old, f.round.left)
		f.pool.giveBack(v, err != nil && !v.survives(ctx, err))

		switch {
		case server.HasErrorCode(err, mysql.ER_TABLE_DEF_CHANGED): // a table was rebuilt since
			needed = v.seen + 1
		case err == nil, !wasLocked, errors.Is(err, errTooLarge), isRefusal(err) && !server.IsStatementTimeout(err):
			return r, err
		}
		// A view of MariaDB that was used before may have had too little time left.
	}

	return nil, context.Cause(ctx)
}

// lookups implements oldRows, and updates the metrics and the tables that were asked about.
type lookups struct {
	view *view
	weigher
	status    *Status
	consulted map[*table]bool
}

func (l lookups) children(ctx context.Context, of *link, values []row, b *budget) ([]row, error) {
	before := b.rows
	found, err := l.view.children(ctx, of, values, b)

	l.consulted[of.child] = true
	l.status.rowsRead.Add(uint64(before - b.rows))

	// Any privilege on a table shows its definition, but the lookups need SELECT.
	if server.HasErrorCode(err, mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_COLUMNACCESS_DENIED_ERROR) {
		l.status.setDenied(of.child.name, true)
		return nil, fmt.Errorf("%w: %w", permanentError("a privilege is missing"), err)
	}
	if err == nil {
		l.status.setDenied(of.child.name, false)
	}
	return found, err
}
