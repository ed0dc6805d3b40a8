package compare

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// scan compares all documents in a target with the store's query, for a pass.
// It first pages through the table, to find the documents that are missing, stale
// or filtered out. It then lists the IDs in the target, to find documents without a row. The table
// and the target therefore need no common sort order. After an error, a scan resumes at its
// position.
type scan struct {
	cfg   *Config
	pacer func() *pacer // a function, because drift or a 'store wait' speeds up a running pass
	work  atomic.Int64  // see record.PassProgress.Work
	scope source.TenantScope
	at    record.ScanPosition
	// givesWay reports whether the scan must stop before its next page. It may be nil.
	givesWay    func() bool
	isRefreshed bool // see scanTable

	replica replicaScan
}

// collector takes the comparisons of one page. The scan's position is still that before the page.
type collector func(context.Context, map[string]comparison) error

// awaitTurn waits for the pipeline's throttle, and for the end of the scan's pause. A change of the
// scan's pace ends the pause, which can last minutes.
func (s *scan) awaitTurn(ctx context.Context) (*pacer, error) {
	if err := s.cfg.Leader.Await(ctx, func(a *record.Answer) bool { return !a.Throttled }); err != nil {
		return nil, err
	}

	for deadline := time.Now().Add(maxPause); ctx.Err() == nil; { // other scans' queries can prolong the pause
		p := s.pacer()
		pause := min(p.pause(), time.Until(deadline))
		if pause < time.Millisecond {
			return p, nil
		}

		pausing, cancel := context.WithTimeout(ctx, pause)
		_ = s.cfg.Leader.Await(pausing, func(*record.Answer) bool { return s.pacer() != p }) // or the pause is over
		cancel()
	}
	return nil, context.Cause(ctx)
}

// awaitNextPage returns errScanSuperseded if the scan must give way to another. The pages that were
// read before are still compared and repaired, so a scan gets on however often it gives way.
func (s *scan) awaitNextPage(ctx context.Context) error {
	if s.givesWay == nil {
		return nil
	}

	if _, err := s.awaitTurn(ctx); err != nil {
		return err
	}
	if s.givesWay() {
		return errScanSuperseded
	}
	return nil
}

// runThrottledQuery runs a database query, throttled to the scan's rate.
func (s *scan) runThrottledQuery(ctx context.Context, step scanQuery) error {
	p, err := s.awaitTurn(ctx)
	if err != nil {
		return err
	}

	took, err := p.run(ctx, step)
	s.work.Add(int64(took))
	return err
}

// runRecheckQuery runs a query that reloads a few mismatched documents. It is throttled like the
// rest of the scan, except in a background pass and the weekly verification. There the query runs at
// once, and lengthens the next pause instead.
func (s *scan) runRecheckQuery(ctx context.Context, query scanQuery) error {
	if !s.pacer().rechecksAtOnce {
		return s.runThrottledQuery(ctx, query)
	}
	took, err := s.pacer().run(ctx, query)
	s.work.Add(int64(took))
	return err
}

// recordTimeSpentOnTarget counts the time since began, which was spent waiting for the target, as
// the scan's work time. hashes is the number of documents whose hashes it has read.
func (s *scan) recordTimeSpentOnTarget(began time.Time, hashes int) {
	s.cfg.Meter.Add(write.Target, time.Since(began))
	s.work.Add(int64(min(time.Since(began), maxCountedFailureTime)))
	if p := s.pacer(); p.background {
		trips := 1 + max(0, hashes-1)/cmp.Or(s.cfg.Target.ReadBatchSize, math.MaxInt)
		work := time.Since(began) - time.Duration(int64(trips)*p.roundTrip.Load())
		p.account.Charge(min(max(0, work), maxCountedFailureTime))
	}
}

// measureRoundTrip times the read of one document of a page, which is next to no work for the
// target. The fastest read so far counts as the network's part of every request.
func (p *pacer) measureRoundTrip(ctx context.Context, cfg *Config, page map[string]comparison) {
	for id := range page {
		began := time.Now()
		if _, err := cfg.Target.Reader.DocumentHashes(ctx, cfg.Generation, []string{id}); err == nil { // the scan reports errors
			took := int64(time.Since(began))
			p.roundTrip.Store(min(took, cmp.Or(p.roundTrip.Load(), took)))
		}
		return
	}
}

// pagesAhead is how many pages a scan prefetches, so that the database and the target work at the
// same time, and a slow response of one does not leave the other idle.
const pagesAhead = 32

// forEachPage passes the pages after a cursor to use, in order, while it reads the next ones. The
// last page has no next cursor.
func forEachPage[P any](
	ctx context.Context, cursor string, read func(context.Context, string) (P, string, error), use func(page P, next string) error,
) error {
	type result struct {
		page P
		next string
		err  error
	}

	var reader sync.WaitGroup
	defer reader.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := make(chan result, pagesAhead)
	reader.Go(func() {
		for more := true; more; {
			page, next, err := read(ctx, cursor)
			cursor = next
			more = err == nil && next != ""

			select {
			case results <- result{page, next, err}:
			case <-ctx.Done():
				return
			}
		}
	})

	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case r := <-results:
			if r.err != nil {
				return r.err
			}
			if err := use(r.page, r.next); err != nil || r.next == "" {
				return err
			}
		}
	}
}

// refreshTarget lets Reader.DocumentHashes and Reader.Count see all writes so far.
func (s *scan) refreshTarget(ctx context.Context) error {
	defer s.recordTimeSpentOnTarget(time.Now(), 0)
	return s.cfg.view().Refresh(ctx)
}

// countDocumentsInTarget may scan the whole target.
func (s *scan) countDocumentsInTarget(ctx context.Context) (int64, error) {
	if err := s.refreshTarget(ctx); err != nil {
		return 0, err
	}

	defer s.recordTimeSpentOnTarget(time.Now(), 0)
	return s.cfg.Target.Reader.Count(ctx, s.cfg.Generation)
}

// roundTripSamples is how often a pass measures the target's distance. One sample may have stalled.
const roundTripSamples = 3

// scanTable collects the comparisons of the table's rows.
func (s *scan) scanTable(ctx context.Context, collect collector) error {
	if s.at.Walked {
		return nil
	}

	// Once is enough: a write that the scan does not see only costs a recheck.
	if !s.isRefreshed {
		if err := s.refreshTarget(ctx); err != nil {
			return err
		}
		s.isRefreshed = true
	}

	pages := 0
	return forEachPage(ctx, s.at.Cursor, s.loadPage, func(pairs map[string]comparison, next string) error {
		pages++
		if pages <= roundTripSamples && s.pacer().background {
			s.pacer().measureRoundTrip(ctx, s.cfg, pairs)
		}

		began := time.Now()
		err := s.readTargetHashes(ctx, pairs)
		s.recordTimeSpentOnTarget(began, len(pairs))
		if err != nil {
			return err
		}

		if err := collect(ctx, pairs); err != nil {
			return err
		}

		s.cfg.Sample.recordComparisons(pairs)
		s.at.Cursor = next
		s.at.Walked = next == ""
		return nil
	})
}

func (s *scan) loadPage(ctx context.Context, cursor string) (pairs map[string]comparison, next string, err error) {
	if err := s.awaitNextPage(ctx); err != nil {
		return nil, "", err
	}

	err = s.queryPreferringReplica(ctx, func(ctx context.Context, from *write.Loader) (_ int, err error) {
		pairs, next, err = loadPageFrom(ctx, from, cursor)
		return len(pairs), err
	})
	return pairs, next, err
}

// loadPageFrom loads the documents of the rows after a cursor. It sets only comparison.want.
func loadPageFrom(ctx context.Context, from *write.Loader, cursor string) (_ map[string]comparison, next string, _ error) {
	keys, next, err := from.Keys(ctx, cursor, write.MaxKeys)
	if err != nil {
		return nil, "", err
	}

	pairs, err := loadExpectedHashes(ctx, from, keys)
	return pairs, next, err
}

// keyPageSize is how many keys a scan reads at once if it loads few of their documents.
const keyPageSize = 5 * write.MaxKeys

// keysPerRow is how many keys count as one row towards a rate. Without that, finding a few missing
// documents would take as long as loading all.
const keysPerRow = 20

// readKeys returns the table's keys after a cursor.
func (s *scan) readKeys(ctx context.Context, cursor string) (keys []string, next string, err error) {
	err = s.queryPreferringReplica(ctx, func(ctx context.Context, from *write.Loader) (_ int, err error) {
		keys, next, err = from.Keys(ctx, cursor, keyPageSize)
		return len(keys) / keysPerRow, err
	})
	return keys, next, err
}

// listTarget returns the IDs in the target after a cursor, if they are in the scan's scope.
func (s *scan) listTarget(ctx context.Context, cursor string) (ids []string, next string, err error) {
	if s.pacer().background {
		if _, err := s.awaitTurn(ctx); err != nil {
			return nil, "", err
		}
	}

	defer s.recordTimeSpentOnTarget(time.Now(), 0)
	ids, next, err = s.cfg.Target.Reader.List(ctx, s.cfg.Generation, math.MaxInt64, cursor)
	return s.inScope(ids), next, err
}

// listTargetForProbes joins some pages of listTarget. An ID's neighbors came through other
// partitions of the topic, and the database finds neighbors faster together. A background pass
// would pause for too long between two pages.
func (s *scan) listTargetForProbes(ctx context.Context, cursor string) (ids []string, next string, err error) {
	const maxPages, maxBytes = 20, 256 << 10

	if err := s.awaitNextPage(ctx); err != nil {
		return nil, "", err
	}

	size := 0
	for pages := range maxPages {
		page, after, err := s.listTarget(ctx, cursor)
		if err != nil && pages == 0 {
			return nil, "", err
		} else if err != nil {
			break // the next call asks again
		}

		ids = append(ids, page...)
		cursor = after
		for _, id := range page {
			size += len(id)
		}

		if cursor == "" || size >= maxBytes || s.pacer().background || s.givesWay != nil && s.givesWay() {
			break
		}
	}

	return ids, cursor, nil //nolint:nilerr // the pages before an error are progress
}

// findOrphans collects the documents whose rows no longer exist, which a scan of the table cannot
// find. It only probes the keys, so an orphan must be loaded before it is deleted.
func (s *scan) findOrphans(ctx context.Context, collect collector) error {
	return forEachPage(ctx, s.at.Listed, s.listTargetForProbes, func(ids []string, next string) error {
		pairs, err := s.compareOrphans(ctx, ids)
		if err != nil {
			return err
		}

		if err := collect(ctx, pairs); err != nil {
			return err
		}

		// After the last page, a retry repeats that page. "" would repeat the whole listing.
		s.at.Listed = cmp.Or(next, s.at.Listed)
		return nil
	})
}

// compareOrphans returns the comparisons of the documents that have no row.
func (s *scan) compareOrphans(ctx context.Context, ids []string) (map[string]comparison, error) {
	if len(ids) == 0 {
		return nil, nil
	}

	var orphans []string
	err := s.queryPreferringReplica(ctx, func(ctx context.Context, from *write.Loader) (_ int, err error) {
		orphans, err = from.KeysWithoutRow(ctx, ids)
		return len(ids), err
	})
	if err != nil || len(orphans) == 0 {
		return nil, err
	}

	defer s.recordTimeSpentOnTarget(time.Now(), len(orphans))
	stored, err := readStates(ctx, s.cfg.view(), orphans)

	pairs := make(map[string]comparison, len(stored))
	for id, got := range stored {
		pairs[id] = comparison{got: got}
	}
	return pairs, err
}

// rechecks is how many times a mismatched document is compared again before it counts as wrong. One
// recheck could be misled by a row that is changed and changed back between two comparisons.
const rechecks = 2

// recheckMismatches removes the false alarms from suspects, the documents that differed from their
// rows. It calls catchUp to wait for pending Kafka messages, and compares again. If a document or
// its row has changed meanwhile, the document is no longer a suspect: the message for that change
// rewrites the whole document anyway.
func (s *scan) recheckMismatches(ctx context.Context, suspects map[string]comparison, catchUp func(context.Context) error) error {
	for i := 0; i < rechecks && len(suspects) > 0; i++ {
		if err := catchUp(ctx); err != nil {
			return err
		}

		now, err := s.compareAgain(ctx, suspects)
		if err != nil {
			return err
		}
		maps.DeleteFunc(suspects, func(id string, before comparison) bool { return now[id] != before })
	}
	return nil
}

// compareAgain reloads documents that seemed to differ, from both the query and the
// target.
func (s *scan) compareAgain(ctx context.Context, suspects map[string]comparison) (map[string]comparison, error) {
	now := make(map[string]comparison, len(suspects))
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(suspects)), write.MaxKeys) {
		err := s.runRecheckQuery(ctx, func(ctx context.Context) (int, error) {
			pairs, err := s.compareQueryWithTarget(ctx, ids)
			maps.Copy(now, pairs)
			return len(ids), err
		})
		if err != nil {
			return nil, err
		}
	}
	return now, nil
}
