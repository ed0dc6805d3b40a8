package backfill

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxWhere bounds the condition of a backfill to which touches are added.
	maxWhere = 32 << 10
	// maxLookups bounds the backfills of touched rows of one table.
	maxLookups = 8
	// walkPerRow is about what a walk through a table takes for each row. Searches may take as long as the walk, and leastSearch if that is
	// longer, or if nobody knows the number of rows.
	walkPerRow, leastSearch = 4 * time.Microsecond, 10 * time.Second
)

// LookUp stores a backfill of touched rows. If one of the same table has not begun yet, the two become one, so that there are few
// backfills however many changes there are. If there are too many all the same, it stores one of all rows.
func LookUp(ctx context.Context, s Store, r Router, l route.Lookup) error {
	if err := s.Ready(ctx, true); err != nil {
		return err
	}
	for {
		one, ok := joinLookup(s.View().Backfills, l)
		switch {
		case !ok && l.Where != "":
			return lookUpAll(ctx, s, r, l)
		case !ok: // they are paused
			return fmt.Errorf("cannot queue another backfill of related rows (the touches setting), "+
				"because %d such backfills of %s are still unfinished", maxLookups, l.Table)
		}
		if _, err := s.Save(ctx, one, nil); !errors.Is(err, ErrChanged) || ctx.Err() != nil {
			return err
		}
	}
}

// lookUpAll stores backfills of all rows that a lookup may be about, and of all rows that they touch in turn.
func lookUpAll(ctx context.Context, s Store, r Router, l route.Lookup) error {
	var all route.Lookups
	all.Add(route.Lookup{Table: l.Table, Through: l.Through})
	for _, one := range r.Needed(&all) {
		if err := LookUp(ctx, s, r, one); err != nil {
			return fmt.Errorf("queuing a backfill of all rows of %s: %w", one.Table, err)
		}
	}
	return nil
}

// joinLookup returns a backfill for l: one of all that has not begun, with l added, else a new one. It reports false if there are too
// many. Save the result even if its condition is unchanged: a worker may be starting it and read rows from before the change. One of
// the two saves then gets ErrChanged.
func joinLookup(all []Backfill, l route.Lookup) (Backfill, bool) {
	count, added := 0, Backfill{Table: l.Table, Where: l.Where, Through: l.Through, Why: Touched, State: Running}
	for _, one := range all {
		if !one.joins(&added) || one.ended() {
			continue
		}
		count++
		if one.State != Running || one.Since != 0 || len(one.Where)+len(l.Where) > maxWhere {
			continue
		}
		if one.Where != l.Where {
			one.Where += " OR " + l.Where
		}
		return one, true
	}
	return added, count < maxLookups
}

// joins reports whether both look up touched rows of the same kind, so that one backfill can do it.
func (b *Backfill) joins(other *Backfill) bool {
	return b.Why == Touched && other.Why == Touched && b.Table == other.Table && b.Through == other.Through && b.selects() == other.selects()
}

// searches reports whether the database searches the touched rows of the next page by an index. It finds all that are left for each page.
// If they are very many, that soon takes longer than one walk through the table, which then goes on from the last row.
func (b *active) searches() bool {
	return b.selects() && b.searched <= max(leastSearch, time.Duration(b.Total)*walkPerRow)
}

// unusable reports whether the condition of touched rows is why their table cannot be read.
func (w *worker) unusable(ctx context.Context, one *Backfill, err error) bool {
	var unread unreadError
	if !one.selects() || !errors.As(err, &unread) || errors.Is(err, source.ErrLocked) || errors.Is(err, source.ErrExhausted) {
		return false
	}
	_, err = w.copier.total(ctx, one.Table)
	return err == nil
}

// widen replaces a backfill of touched rows whose condition cannot be used by those of all rows. Nobody can correct a stored condition, and
// it may hold those of other changes. The backfill stays as a failed one, so that the status says why all rows are sent.
func (w *worker) widen(ctx context.Context, b *active, why error, fix string) {
	fault := &kafkasync.Fault{
		What: fmt.Sprintf("all rows of the table are resent, "+
			"because the query for the related rows (touches setting, WHERE %s) failed", excerpt(b.Where)), Err: why, Fix: fix,
	}
	err := lookUpAll(ctx, w.Store, w.Router, route.Lookup{Table: b.Table, Through: b.Through})
	if err == nil {
		level := slog.LevelWarn
		if w.schedule.hasWidened(b.Table) { // there may be several a second
			level = slog.LevelDebug
		}
		w.Logger.Log(ctx, level, "the query for related rows (touches setting) failed", "table", b.Table, "err", fault)
		b.State, b.Ended = Failed, time.Now()
		b.SetFault(fault)
		err = w.schedule.save(ctx, b, nil)
	}
	if err != nil {
		b.notBefore = time.Now().Add(retryAfter)
		w.Logger.DebugContext(ctx, "the query for related rows (touches setting) failed, "+
			"and the fallback backfill of the whole table could not be started", "table", b.Table, "err", err)
	}
}

// excerpt returns the beginning of a condition, which may be very long.
func excerpt(where string) string {
	const maxRunes = 100
	if runes := []rune(where); len(runes) > maxRunes {
		return string(runes[:maxRunes]) + "..."
	}
	return where
}

// hasWidened reports whether the status shows already that touched rows of a table could not be looked up.
func (s *schedule) hasWidened(table string) bool {
	for _, b := range s.backfills {
		if b.Why == Touched && b.State == Failed && b.Table == table {
			return true
		}
	}
	return false
}

// routeTouched makes the messages of touched rows, as an update of each would give them, and those of the rows that they touch in turn.
func (c *copier) routeTouched(ctx context.Context, one *Backfill, p *rows) error {
	add := c.Router.Append
	if one.Through {
		add = c.Router.AppendTouched
	}
	var err error
	for i := range p.batch.Changes {
		row := &p.batch.Changes[i]
		row.Op = kafkasync.Updated
		if p.messages, err = add(p.messages, &p.buf, row); err != nil {
			return err
		}
	}
	for _, l := range c.Router.Needed(&p.buf.Lookups) {
		if err := LookUp(ctx, c.Store, c.Router, l); err != nil {
			return fmt.Errorf("queuing a backfill of the related rows (touches setting) in %s: %w", l.Table, err)
		}
	}
	return nil
}
