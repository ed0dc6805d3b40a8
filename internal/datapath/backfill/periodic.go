package backfill

import (
	"context"
	"hash/fnv"
	"time"
)

// Some writes never reach the log, and some consumers have bugs. Anti-entropy heals both by sending
// every row again. To cause no peaks of load, a refresh spreads its pages over its whole interval.

// refreshRows is the number of rows per page in a periodic backfill. The pages are spread over the
// table's `refresh` interval.
const refreshRows = 1000

// startPeriodicBackfills creates a periodic backfill for each table that has a `refresh` interval
// in the config file, unless the table already has such a backfill. After turnTime, it leaves the
// remaining tables to the next poll.
func (s *schedule) startPeriodicBackfills(ctx context.Context, alreadyStarted map[string]bool) {
	var tables []string
	for table := range s.refreshEvery {
		if !alreadyStarted[table] && s.covered[table] {
			tables = append(tables, table)
		}
	}
	if len(tables) == 0 {
		return
	}

	now := time.Now()
	var writes []*write
	for _, table := range tables {
		if time.Since(now) > turnTime {
			break
		}

		total, err := s.estimateRowCount(ctx, table)
		if refusalIn(err) != nil {
			total, err = -1, nil // the first turn stores why the table cannot be read
		}
		if err != nil {
			s.Logger.DebugContext(ctx, "counting the rows of a table failed", "table", table, "err", err)
			continue
		}
		writes = append(writes, &write{backfill: Backfill{Table: table, Kind: Refresh, State: Running, Began: now, Total: total}})
	}

	s.createAll(ctx, writes)
}

// nextPageDueTime returns when a periodic backfill may read its next page of rows. The
// pages are spread evenly over the backfill's interval. For any other kind of backfill it returns
// the zero time, which means no wait.
func (s *schedule) nextPageDueTime(bf *Backfill) time.Time {
	every := s.refreshEvery[bf.Table]
	if bf.Kind.policy().start != onSchedule || every == 0 {
		return time.Time{}
	}
	if bf.Total < 0 && bf.Rows == 0 {
		// Counting the rows failed. Read the first page now, so that the read reports the cause.
		return bf.Began
	}

	pages := max(1, (bf.Total+refreshRows-1)/refreshRows)
	at := min(float64(pages), float64(bf.Rows/refreshRows)+hashTableNameToFraction(bf.Table))
	return bf.Began.Add(time.Duration(float64(every) * at / float64(pages)))
}

// hashTableNameToFraction hashes a table name to a number in [0, 1). The number staggers periodic
// backfills, so that different tables are not all read at the same moment. Each page is delayed by
// that fraction of the time between two pages.
func hashTableNameToFraction(table string) float64 {
	h := fnv.New32a()
	h.Write([]byte(table)) // never fails
	return float64(h.Sum32()) / (1 << 32)
}

// nextPeriodicBackfillStart returns when the next round of a periodic backfill starts. That is
// normally one interval after the previous round started. If that time is more than one interval in
// the past, the round starts now, and the missed rounds are skipped.
func (s *schedule) nextPeriodicBackfillStart(bf *Backfill, now time.Time) time.Time {
	next := bf.Began.Add(s.Refresh(bf.Table))
	if next.Before(now.Add(-s.Refresh(bf.Table))) {
		return now
	}
	return next
}

// reschedulePeriodicBackfill moves the next round of a periodic backfill in two cases. If an
// operator has canceled the current round, it schedules the next round. If the `refresh` interval
// was shortened after a round was scheduled, it starts that round now.
func (s *schedule) reschedulePeriodicBackfill(ctx context.Context, b *activeBackfill) {
	every := s.refreshEvery[b.Table]
	now := time.Now()
	bf := &b.Backfill
	switch {
	case every == 0:
		return // pruneBackfills removes it
	case bf.State == Canceled:
		bf.resetProgress()
		bf.State = Running
		bf.Ended = time.Time{}
		if !bf.Began.After(now) { // otherwise no round was in progress
			bf.Began = bf.Began.Add(every)
		}
		if bf.Began.Before(now) {
			bf.Began = now.Add(every)
		}
	case bf.Since == 0 && bf.Began.After(now.Add(every)):
		bf.Began = now
	default:
		return
	}

	if err := s.saveProgress(ctx, b); err != nil {
		s.Logger.DebugContext(ctx, "the start time of a recurring backfill (refresh) could not be saved", "table", bf.Table, "err", err)
	}
}
