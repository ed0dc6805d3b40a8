package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// A new snapshot of a large table takes hours, although a short gap has changed only a few of its
// rows. Postgres stamps each row version with its transaction id, so a repair can send those rows
// first.

const (
	// recentShare is the share of one connection's time for finding recent rows.
	recentShare = 0.25
	// maxRecentFailures is how many turns in a row may fail before the first stage is abandoned.
	maxRecentFailures = 3
)

// RecentStage is the first stage of a gap's repair: it sends the rows that were written since the
// gap began. It is only a shortcut. The whole table and its sweep follow whatever becomes of it.
type RecentStage struct {
	To    source.Position `json:"to"`              // the end of the newest gap that it serves
	Since source.Horizon  `json:"since,omitempty"` // "" once the stage has ended
	After string          `json:"after,omitempty"` // see source.RecentPage
	Rows  int64           `json:"rows,omitempty"`  // found and published
}

// Exists reports whether a backfill has or had this stage.
func (r *RecentStage) Exists() bool { return r.To != "" }

// IsUnfinished reports whether recent rows remain to be sent.
func (r *RecentStage) IsUnfinished() bool { return r.Since != "" }

// Dependents finds the documents of stores that join a table. *dependency.Tracker implements it.
type Dependents interface {
	// JoinColumns returns the columns that QueueLookups needs from the rows of a table.
	JoinColumns(table string) []string
	// QueueLookups republishes, in the background, the documents that read the given rows of one
	// table. done is nil if there is nothing to wait for.
	QueueLookups(rows []source.Change) (done func() bool)
}

// recentTurn is the result of a turn. It is stored only once the turn's lookups are done, because
// they are queued in memory.
type recentTurn struct {
	stage       RecentStage
	lookupsDone func() bool
}

// planRecentStages starts the first stage for the gaps that no such stage has served. It also
// interrupts a repair that is sending the whole table or awaiting its cooldown, which can take
// hours.
func (s *schedule) planRecentStages() {
	if len(s.readiness.ready) == 0 || s.Horizons == nil {
		return
	}

	known := s.Horizons.Horizons()
	horizons := map[source.Position]source.Horizon{} // gaps that were recorded together share a start

	for _, b := range s.backfills {
		if b.Kind != Repair || b.State != Running {
			continue
		}

		served := b.Recent.To
		own := s.readiness.ready[b.Table]
		if last := s.lastFullBackfill[b.Table]; served == "" && last != nil {
			served = last.Recent.To
		}

		for _, g := range own[slices.IndexFunc(own, func(g source.Gap) bool { return g.To == served })+1:] {
			since, found := horizons[g.From]
			if !found {
				since = s.horizonAt(known, g.From)
				horizons[g.From] = since
			}
			if since == "" {
				continue
			}

			if b.Recent.IsUnfinished() {
				since = b.Recent.Since
			}
			b.Recent = RecentStage{To: g.To, Since: since}
			b.recentTurn = nil
			b.notBefore = time.Time{}
			b.failures = 0
			if b.Since == 0 { // so that pausing or canceling the backfill starts no other
				b.Gaps = own
			}
		}
	}
}

// isSendingRecentRows reports whether the first stage of any repair is under way. A table that has
// overloaded the database does not count, because it may be left alone for an hour.
func (s *schedule) isSendingRecentRows() bool {
	for _, b := range s.backfills {
		if b.State == Running && b.Recent.IsUnfinished() && s.covered[b.Table] && s.backoffs[b.Table].failures == 0 {
			return true
		}
	}
	return false
}

// mustPostponeWholeTable reports whether a repair's second stage must wait for the first stage of
// another table, or for the cooldown, which its own first stage ignores.
func (s *schedule) mustPostponeWholeTable(b *activeBackfill, now time.Time) bool {
	if b.Kind != Repair || b.Recent.IsUnfinished() {
		return false
	}

	wasNotBlocked := b.ID == 0 || b.Recent.Exists() // see saveBlockedBackfills
	isInCooldown := b.Since == 0 && wasNotBlocked && now.Before(s.cooldownEnd(b.Table))
	return s.sendingRecent || isInCooldown
}

// repairIfSmall skips the first stage if the whole table fits into one page, which costs less than
// looking for its recent rows. It reports whether it has done so. Otherwise it has changed nothing.
func (w *worker) repairIfSmall(ctx context.Context, b *activeBackfill) bool {
	if b.triedWhole || !w.mayNeedNoFirstStage(b) {
		return false
	}
	b.triedWhole = true

	w.awaitNextPage(ctx, b)
	w.copier.planAhead(ctx, b.Table, w.schedule.upcomingTables)

	p := &w.copier.pages[0]
	if w.startBackfill(ctx, b) != nil || w.copier.readPage(ctx, b, "", p) != nil || p.full || b.tableSchemaOrTopicChanged(p) {
		w.turn.undo() // the first stage meets an error again, and handles it
		return false
	}

	w.schedule.throttleNextPage(b, &p.progress)
	b.Recent = RecentStage{To: b.Recent.To}
	b.lastServed = time.Now()
	return w.finishSmallTable(ctx, b, p) == nil
}

// mayNeedNoFirstStage reports whether a table was small at its last backfill and may be resent now.
// Only the first stage serves touches and joins, so a table with those always needs it.
func (w *worker) mayNeedNoFirstStage(b *activeBackfill) bool {
	last := w.schedule.lastFullBackfill[b.Table]
	if last == nil || last.Rows >= initialRows || b.Since != 0 || time.Now().Before(w.schedule.cooldownEnd(b.Table)) {
		return false
	}

	joined := w.Dependents != nil && len(w.Dependents.JoinColumns(b.Table)) > 0
	return !joined && !w.Router.IsUnpublishedTable(b.Table) && len(w.Router.TablesRepublishedByChangeTo(b.Table)) == 0
}

// runRecentTurn runs one turn of a repair's first stage, and abandons the stage if it keeps
// failing.
func (w *worker) runRecentTurn(ctx context.Context, b *activeBackfill) {
	err := w.sendRecentRows(ctx, b)
	b.lastServed = time.Now()

	switch {
	case err == nil || ctx.Err() != nil:
		b.failures = 0
	default:
		w.copier.disconnect()
		b.failures++
		if b.failures < maxRecentFailures && !errors.Is(err, context.DeadlineExceeded) {
			b.notBefore = b.lastServed.Add(time.Second)
			return
		}

		w.Logger.WarnContext(ctx, "the recently changed rows of a table cannot be sent first; they will follow with the whole table",
			"table", b.Table, "err", err)
		b.failures = 0
		b.recentTurn = &recentTurn{stage: RecentStage{To: b.Recent.To, Rows: b.Recent.Rows}}
	}
}

// sendRecentRows publishes pages of recent rows for turnTime, awaits their lookups, and stores the
// progress. If the lookups take long, the next turn continues to wait for them.
func (w *worker) sendRecentRows(ctx context.Context, b *activeBackfill) error {
	if b.recentTurn == nil {
		turn := &recentTurn{stage: b.Recent}
		for until := time.Now().Add(turnTime); ; {
			w.awaitNextPage(ctx, b)
			if err := w.sendRecentPage(ctx, b, turn); err != nil {
				return err
			}
			nextPageAt := timex.Later(time.Now(), w.schedule.nextPageAllowedAt(b))
			if !turn.stage.IsUnfinished() || nextPageAt.After(until) || w.isHeld(&b.Backfill) {
				break
			}
		}
		b.recentTurn = turn
	}

	if done := b.recentTurn.lookupsDone; done != nil {
		until := time.Now().Add(turnTime / 2)
		if err := wait.Until(ctx, func() (bool, error) { return done() || time.Now().After(until), nil }); err != nil || !done() {
			return err
		}
	}

	b.Recent = b.recentTurn.stage
	b.recentTurn = nil
	if !b.Recent.IsUnfinished() && b.Recent.Rows > 0 {
		w.Logger.InfoContext(ctx, "the recently changed rows of a table were sent; the whole table follows",
			"table", b.Table, "rows", b.Recent.Rows)
	}

	w.turn.saveLater(nil)
	return nil
}

// sendRecentPage reads and publishes one page, and adds it to turn.
func (w *worker) sendRecentPage(ctx context.Context, b *activeBackfill, turn *recentTurn) error {
	c := w.copier
	p := &w.copier.pages[0]
	page := source.RecentPage{Table: b.Table, Since: turn.stage.Since, After: turn.stage.After, Limit: c.maxPageRows(&b.Backfill)}
	if w.Dependents != nil {
		page.Columns = w.Dependents.JoinColumns(b.Table)
	}

	c.waitWhileStreamLags(ctx)
	first, err := c.out.ReserveSequenceNumbers(ctx, int64(page.Limit)*(1+route.MaxTouchRules)) // before the read; see fetchPage
	if err != nil {
		return err
	}

	connected, err := c.ensureConnected(ctx)
	reader, ok := connected.(source.RecentReader)
	if err != nil || !ok {
		return cmp.Or(err, errors.ErrUnsupported)
	}

	began := time.Now()
	p.progress, err = reader.NextRecent(ctx, page, &p.batch)
	w.schedule.recentScans.ChargeSince(began, time.Since(began))
	if err != nil {
		return err
	}
	w.schedule.throttleNextPage(b, &p.progress)
	if w.PageRead != nil {
		w.PageRead(&b.Backfill, len(p.batch.Changes), p.progress.Took)
	}

	if err := c.buildRecentMessages(ctx, first, p); err != nil {
		return err
	}
	c.startPublish(ctx, b, p)
	if err := <-p.published; err != nil {
		return fmt.Errorf("publishing rows of %s: %w", b.Table, err)
	}

	if len(page.Columns) > 0 {
		if done := w.Dependents.QueueLookups(p.batch.Changes); done != nil {
			turn.lookupsDone = done
		}
	}

	b.Total = p.progress.Total
	turn.stage.After = p.progress.Last
	turn.stage.Rows += int64(len(p.batch.Changes))
	if !p.progress.More {
		turn.stage.Since = ""
		turn.stage.After = ""
	}
	return nil
}

// buildRecentMessages builds the messages of a page's rows, and their touches as for inserts. The
// messages keep their delay, because a replica may lack a recent change.
func (c *copier) buildRecentMessages(ctx context.Context, firstSeq int64, p *pageBuffer) (err error) {
	p.buf.Reset()
	p.messages = p.messages[:0]

	for _, row := range p.batch.Changes {
		if p.messages, err = c.Router.Append(p.messages, &p.buf, &row); err != nil {
			return err
		}
		row.Op = kafkasync.Created
		if p.messages, err = c.Router.AppendTouchMessages(p.messages, &p.buf, &row); err != nil {
			return err
		}
	}

	for i := range p.messages {
		p.messages[i].Seq = firstSeq + int64(i)
	}

	for _, query := range c.Router.CombineTouchQueries(&p.buf.TouchQueries) {
		if query.Where == "" { // that table has a gap too, and is resent anyway
			continue
		}
		if err := QueueTouchBackfill(ctx, c.Repository, c.Router, query); err != nil {
			return fmt.Errorf("queuing a backfill of the related rows (touches setting) in %s: %w", query.Table, err)
		}
	}
	return nil
}
