package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// slowPage is how long the rows of a page may take; see resize.
	slowPage             = 20 * time.Millisecond
	minRows, initialRows = 50, 500
	maxRows              = 8192
	// slowest is half of the time that a server is given for a page. After one that took longer, no larger one follows.
	slowest = 30 * time.Second
	// farthest is the longest time that is taken for the way to a server and back.
	farthest = 200 * time.Millisecond
	// pagesPerSecond bounds the page size if the rate is limited: a page has at most the rate divided by it, so that
	// the rows come evenly, and not all at the beginning of a second.
	pagesPerSecond = 4
	// While changes have waited for longer than maxBehind, reading pauses. After maxYield one page is read all the
	// same, so that the backfill makes progress.
	maxBehind = time.Second
	maxYield  = 5 * time.Second
)

// limit returns the number of rows of a backfill's next page.
func (c *copier) limit(b *active) int {
	pageRows, first := maxRows, initialRows
	if b.Why == Refresh {
		pageRows, first = refreshRows, refreshRows
	}
	if rate := c.rate(&b.Backfill); rate > 0 {
		pageRows = min(pageRows, max(minRows, rate/pagesPerSecond))
	}
	b.limit = max(minRows, min(cmp.Or(b.limit, first), pageRows))
	b.limit = min(b.limit, cmp.Or(b.fits, b.limit))
	return b.limit
}

// fitting returns how many rows like those of a page fit into one. The server would send those beyond that in vain.
func fitting(p *rows) int {
	if p.progress.Read == 0 || p.batch.Size() == 0 {
		return 0
	}
	return (p.progress.Read*source.MaxBatchBytes + p.batch.Size() - 1) / p.batch.Size()
}

// rate returns the maximum number of rows per second; 0: no limit.
func (c *copier) rate(one *Backfill) int {
	if c.Rate > 0 && one.Rate > 0 {
		return min(c.Rate, one.Rate)
	}
	return max(c.Rate, one.Rate)
}

// resize adapts the page size to the time that the rows of a page took: half as many follow if that was longer than slowPage, and twice as many
// if it was less than half of it. What the smallest page takes is not counted, because each page takes that: for the way to the server, or to
// plan for thousands of partitions. A search takes as long for any number of rows, so its pages only grow.
func (b *active) resize(page *source.Progress, searched bool) {
	if searched {
		b.limit *= 2
		return
	}
	small := b.limit <= minRows && (b.fits == 0 || b.fits > minRows) // and not because its rows are large
	if small || page.Took < b.fixed {
		b.fixed = page.Took
	}
	rowsTook, maxTook := page.Took-b.fixed, max(slowPage, b.fixed/4) // a long way takes now more, now less
	switch {
	case rowsTook > maxTook:
		b.limit /= 2
	case rowsTook < maxTook/2 && page.Took < slowest:
		b.limit *= 2
	}
}

// pace notes when the next page may be read: as the rates allow, and after a page that took longer than farthest not before the time beyond that
// has passed once more, to leave the server time for other work. That holds for the table, because touches may begin a backfill each second.
// Other tables wait less, because touched rows may be among them.
func (s *schedule) pace(b *active, page *source.Progress) {
	now := time.Now()
	s.next, b.next = nextPageAt(s.next, now, page.Read, s.Rate), nextPageAt(b.next, now, page.Read, b.Rate)
	delete(s.rests, b.Table)
	if busy := page.Took - farthest; busy > 0 {
		s.next, s.rests[b.Table] = later(s.next, now.Add(min(busy, turnTime))), rest{until: now.Add(busy)}
	}
}

// nextPageAt returns when a rate allows the next page after one of so many rows, which was allowed at previous.
func nextPageAt(previous, now time.Time, rows, rate int) time.Time {
	if rate == 0 {
		return previous
	}
	return later(previous, now.Add(-time.Second/pagesPerSecond)).Add(time.Duration(rows) * time.Second / time.Duration(rate))
}

// allowed returns when the next page of a backfill may be read.
func (s *schedule) allowed(b *active) time.Time {
	return later(later(s.next, b.next), s.rests[b.Table].until)
}

// yield waits while a change of the log has been unpublished for longer than maxBehind, but at most for maxYield.
func (c *copier) yield(ctx context.Context) {
	const step = 50 * time.Millisecond
	for waited := time.Duration(0); waited < maxYield && ctx.Err() == nil && c.out.Behind() > maxBehind; waited += step {
		wait.For(ctx, step)
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

const (
	// A page that was too much for the database is tried again after slowRest, which doubles each time up to maxSlowRest.
	slowRest, maxSlowRest = time.Minute, time.Hour
	// unindexedFor is how long no touched row of a table is looked up after such a page: all of its rows are sent instead.
	unindexedFor = 10 * time.Minute
)

// errSlow is why touched rows cannot be looked up without an index.
var errSlow = errors.New("the query is too slow")

// isSlow reports whether the database has not read a page in time.
func isSlow(err error) bool {
	var unread unreadError
	return errors.As(err, &unread) && errors.Is(err, context.DeadlineExceeded) && !kafkasync.Unreachable(err)
}

// slowDown handles a page that the database has not read in time. The next one is as small as possible. If that takes too long as well, the
// status says so. But touched rows are then replaced by all rows: no index finds them, and a page of all rows costs the database little.
func (w *worker) slowDown(ctx context.Context, b *active, err error) {
	w.copier.disconnect() // it is of no further use
	rows := b.limit
	b.limit = minRows
	b.slow = b.slow.longer()
	switch {
	case rows > minRows:
		w.Logger.WarnContext(ctx, "a backfill page took too long; retrying with a smaller page", "table", b.Table, "err", err)
	case w.unusable(ctx, &b.Backfill, err):
		w.unindexed[b.Table] = time.Now().Add(unindexedFor)
		w.widen(ctx, b, errSlow, indexFix(b.Table))
	default:
		fix := "check the load on the database server"
		if b.Where != "" {
			fix = fmt.Sprintf("run 'kafkasync backfill cancel %d', and start a new backfill with a cheaper --where condition", b.ID)
		}
		w.storeFault(ctx, b, &kafkasync.Fault{Class: kafkasync.Wait, What: fmt.Sprintf("the backfill's query for %d rows of %s "+
			"is too slow", rows, b.Table), Fix: fix})
	}
	b.notBefore = b.slow.until
}

// rest is a pause after a page that was too much for the database.
type rest struct {
	long  time.Duration
	until time.Time
}

// longer returns the pause after another such page.
func (r rest) longer() rest {
	long := min(max(slowRest, 2*r.long), maxSlowRest)
	return rest{long: long, until: time.Now().Add(long)}
}

// lacksIndex reports whether touched rows are not to be looked up, because that took too long a moment ago.
func (w *worker) lacksIndex(one *Backfill) bool {
	return one.selects() && time.Now().Before(w.unindexed[one.Table])
}

func indexFix(table string) string {
	return "create an index on " + table + " that supports the WHERE condition"
}
