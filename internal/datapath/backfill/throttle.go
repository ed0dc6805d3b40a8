package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// A backfill competes with the application for the primary, and with live changes for Kafka. It
// sizes its pages by their latency, as congestion control does, keeps to its rate limits, and backs
// off when the server or the stream falls behind.

const (
	// targetPageReadTime is how long reading one page of rows from the database should take, not
	// counting fixed costs such as the round trip. See adaptPageSize.
	targetPageReadTime = 20 * time.Millisecond
	minRows            = 50
	initialRows        = 500
	maxRows            = 8192
	// If reading a page takes maxPageTime or longer, the page size does not grow. maxPageTime is
	// half of the server's timeout for a page.
	maxPageTime = 30 * time.Second
	// maxRoundTrip is how much of a page's read time throttleNextPage attributes to the network.
	// Any time beyond that counts as load on the database.
	maxRoundTrip = 200 * time.Millisecond
	// pagesPerSecond limits the page size under a rate limit. A page has at most
	// rate/pagesPerSecond rows, so that the rows are spread evenly over each second.
	pagesPerSecond = 4
	// Reading pauses while streamed changes lag by more than maxStreamLag. After maxStreamLagWait,
	// one page is read anyway, so that the backfill makes progress.
	maxStreamLag     = time.Second
	maxStreamLagWait = 5 * time.Second
)

// nextPageSize returns the size of a backfill's next page, in rows.
func (c *copier) nextPageSize(b *activeBackfill) int {
	pageRows := c.maxPageRows(&b.Backfill)
	first := initialRows
	if b.Kind == Refresh {
		pageRows = min(pageRows, refreshRows)
		first = refreshRows
	}

	b.limit = max(minRows, min(cmp.Or(b.limit, first), pageRows))
	b.limit = min(b.limit, cmp.Or(b.rowsThatFit, b.limit))
	return b.limit
}

// maxPageRows returns the largest page that a backfill's rate limit allows.
func (c *copier) maxPageRows(bf *Backfill) int {
	if rate := c.maxRowsPerSecond(bf); rate > 0 {
		return min(maxRows, max(minRows, rate/pagesPerSecond))
	}
	return maxRows
}

// maxRowsThatFitInPage returns how many rows fit into a page's byte limit, judging by the average
// size of the rows in p. If a query asked for more, the extra rows would be sent and then
// discarded.
func maxRowsThatFitInPage(p *pageBuffer) int {
	if p.progress.Read == 0 || p.batch.Size() == 0 {
		return 0
	}
	return (p.progress.Read*source.MaxBatchBytes + p.batch.Size() - 1) / p.batch.Size()
}

// maxRowsPerSecond returns the rate limit that applies to a backfill, or 0 if there is none.
func (c *copier) maxRowsPerSecond(bf *Backfill) int {
	if c.Rate > 0 && bf.Rate > 0 {
		return min(c.Rate, bf.Rate)
	}
	return max(c.Rate, bf.Rate)
}

// adaptPageSize adjusts how many rows the next query reads. It halves the number if the last query
// took longer than targetPageReadTime, and doubles it if the query took less than half of
// targetPageReadTime. The fixed cost of a query is subtracted from its time first. Examples of that
// cost are the round trip, and planning for thousands of partitions.
//
// If the query searched a database index for its WHERE condition, the number always doubles. Such a
// query takes equally long however many rows it returns.
func (b *activeBackfill) adaptPageSize(page *source.Progress, usedIndex bool) {
	if usedIndex {
		b.limit *= 2
		return
	}

	// Estimate the fixed cost of a query from a page with the minimum number of rows, because so
	// few rows take almost no time to read. That does not hold if the rows are large enough to
	// reach the page's byte limit.
	hasLargeRows := b.rowsThatFit > 0 && b.rowsThatFit <= minRows
	small := b.limit <= minRows && !hasLargeRows
	if small || page.Took < b.overhead {
		b.overhead = page.Took
	}

	// Allow more time on a slow network link, because a long round-trip time also varies more.
	rowsTook := page.Took - b.overhead
	maxTook := max(targetPageReadTime, b.overhead/4)
	switch {
	case rowsTook > maxTook:
		b.limit /= 2
	case rowsTook < maxTook/2 && page.Took < maxPageTime:
		b.limit *= 2
	}
}

// throttleNextPage sets the earliest time for the next page, according to the rate limits.
//
// If the last page took longer than maxRoundTrip, reading also pauses, to leave the database time
// for other work:
//   - All backfills of this table pause for the excess time. Pausing only the current one would not
//     help, because changes to another table may start a new backfill of this table every second.
//   - Backfills of other tables pause for at most a second (turnTime). They may be republishing
//     rows after a recent change, which must not be delayed for long.
func (s *schedule) throttleNextPage(b *activeBackfill, page *source.Progress) {
	now := time.Now()
	s.rate.Charge(pace.AtRate(page.Read, float64(s.Rate)))
	b.rate.Charge(pace.AtRate(page.Read, float64(b.Rate)))

	delete(s.backoffs, b.Table)
	if busy := page.Took - maxRoundTrip; busy > 0 {
		s.next = timex.Later(s.next, now.Add(min(busy, turnTime)))
		s.backoffs[b.Table] = backoff{until: now.Add(busy)}
	}
}

// nextPageAllowedAt returns when the next page of a backfill may be read.
func (s *schedule) nextPageAllowedAt(b *activeBackfill) time.Time {
	const burst = time.Second / pagesPerSecond
	at := timex.Later(s.next, s.backoffs[b.Table].until)
	pause := max(s.rate.Pause(burst), b.rate.Pause(burst))
	if b.Recent.IsUnfinished() {
		pause = max(pause, s.recentScans.Pause(0))
	}

	if pause > 0 {
		return timex.Later(at, time.Now().Add(pause))
	}
	return at
}

// waitWhileStreamLags waits while streamed changes lag by more than maxStreamLag, but for at most
// maxStreamLagWait.
func (c *copier) waitWhileStreamLags(ctx context.Context) {
	const step = 50 * time.Millisecond
	for waited := time.Duration(0); waited < maxStreamLagWait && ctx.Err() == nil && c.out.ReplicationLag() > maxStreamLag; waited += step {
		wait.For(ctx, step)
	}
}

const (
	// A page that overloaded the database is retried after minBackoff, which doubles each time up
	// to maxBackoff.
	minBackoff = time.Minute
	maxBackoff = time.Hour
	// After a touch query on a table has timed out, presumably for lack of an index, such queries
	// are not tried again for slowQuerySuspension. All rows of the table are republished instead.
	slowQuerySuspension = 10 * time.Minute
)

// errSlow is the error for a touch query that times out for lack of an index.
var errSlow = errors.New("the query is too slow")

// isPageTimeout reports whether reading a page timed out.
func isPageTimeout(err error) bool {
	return errors.As(err, new(readError)) && errors.Is(err, context.DeadlineExceeded) && !kafkasync.Unreachable(err)
}

// handlePageTimeout handles a timeout while reading a page. The next attempt uses the minimum page
// size. If that attempt times out too, the status reports the problem.
//
// The exception is a backfill that selects the rows affected by a change to another table. If its
// WHERE condition causes the timeout, no index supports the condition. All rows of the table are
// then republished instead, because pages without a condition are cheap to read.
func (w *worker) handlePageTimeout(ctx context.Context, b *activeBackfill, err error) {
	w.copier.disconnect() // the connection is unusable after the timeout
	rows := b.limit
	b.limit = minRows
	b.retryBackoff = b.retryBackoff.doubled()

	switch {
	case rows > minRows:
		w.Logger.WarnContext(ctx, "a backfill page took too long; retrying with a smaller page", "table", b.Table, "err", err)
	case w.isCausedByWhereClause(ctx, &b.Backfill, err):
		w.unindexed[b.Table] = time.Now().Add(slowQuerySuspension)
		w.fallBackToWholeTableBackfill(ctx, b, errSlow, step.Prose(missingIndexAdvice(b.Table)))
	default:
		fix := "check the load on the database server"
		if b.Where != "" {
			fix = fmt.Sprintf("run 'kafkasync backfill cancel %d', and start a new backfill with a cheaper --where condition", b.ID)
		}
		w.saveFaultAndDelayRetry(ctx, b, &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("the backfill's query for %d rows of %s is too slow", rows, b.Table),
			Fix:   fix,
		})
	}

	b.notBefore = b.retryBackoff.until
}

// backoff is a pause after a page that overloaded the database.
type backoff struct {
	failures int
	until    time.Time
}

// doubled returns the longer backoff that applies after another page has overloaded the database.
func (b backoff) doubled() backoff {
	pause := wait.Backoff(b.failures+1, minBackoff, maxBackoff)
	return backoff{failures: b.failures + 1, until: time.Now().Add(pause)}
}

// touchQueryRecentlyTimedOut reports whether bf is a touch backfill with a WHERE condition, on a
// table where such a query has recently timed out. bf would then probably time out too.
func (w *worker) touchQueryRecentlyTimedOut(bf *Backfill) bool {
	return bf.Kind == Touch && time.Now().Before(w.unindexed[bf.Table])
}

func missingIndexAdvice(table string) string {
	return "create an index on " + table + " that supports the WHERE condition"
}
