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

	"github.com/cespare/xxhash/v2"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// scan compares all documents in a target with the store's query, for 'store verify' or for
// reconciliation. It first pages through the table, to find missing and stale documents. It then
// lists the IDs in the target, to find documents without a row. The table and the target therefore
// need no common sort order. After an error, a scan resumes at its cursor.
type scan struct {
	cfg          *Config
	pacer        func() *pacer // a function, because a pass speeds up when it finds drift
	work         atomic.Int64  // see record.PassProgress.Work
	scope        source.TenantScope
	cursor       string
	tableScanned bool
	matchedSums  idChecksums  // of the documents that both the query and the target have
	targetSums   *idChecksums // of the documents in the target, once they are listed

	replica replicaScan
}

// runThrottledQuery runs a database query, throttled to the scan's rate.
func (s *scan) runThrottledQuery(ctx context.Context, step scanQuery) error {
	if err := s.cfg.Leader.Await(ctx, func(a *record.Answer) bool { return !a.Throttled }); err != nil {
		return err
	}
	took, err := s.pacer().runPaced(ctx, step)
	s.work.Add(int64(took))
	return err
}

// runRecheckQuery runs a query that reloads a few mismatched documents. It is throttled like the
// rest of the scan, except in a background reconciliation, whose pauses would leave the documents
// stale for minutes. There the query runs at once, and lengthens the next pause instead.
func (s *scan) runRecheckQuery(ctx context.Context, query scanQuery) error {
	if !s.pacer().background {
		return s.runThrottledQuery(ctx, query)
	}
	took, err := s.pacer().runWithoutPause(ctx, query)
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

// idChecksums summarizes a set of IDs in constant memory: each ID is hashed into one of 65,536
// buckets, and each bucket holds the sum of its hashes.
//
// A scan builds one summary of the IDs that it has found in the table, and one of the IDs in the
// target. Only a bucket whose two sums differ can contain a document without a row, so the scan
// queries the database again only for the IDs in those buckets. Counting an ID twice, or missing
// one, is harmless: that only causes the IDs in its bucket to be queried again.
type idChecksums [1 << 16]uint64

func checksumBucketOf(id string) (bucket uint16, hash uint64) {
	hash = xxhash.Sum64String(id)
	return uint16(hash >> 48), hash
}

func (s *idChecksums) add(id string) {
	bucket, hash := checksumBucketOf(id)
	s[bucket] += hash
}

// tablePage holds the hashes of the query's documents for one page of the table's keys. Only
// comparison.want is set; readTargetHashes sets comparison.got later.
type tablePage struct {
	comparisons map[string]comparison
	next        string
	err         error
}

// pagesAhead is how many pages scanTable prefetches from the database, so that a slow response of
// the target does not leave the database connection idle.
const pagesAhead = 32

// roundTripSamples is how often a pass measures the target's distance. One sample may have stalled.
const roundTripSamples = 3

// scanTable passes the comparisons for each page of the table to the callback. It prefetches pages
// while it reads the current page's hashes from the target.
func (s *scan) scanTable(ctx context.Context, each func(map[string]comparison) error) error {
	if s.tableScanned {
		return nil
	}
	began := time.Now()
	err := s.cfg.view().Refresh(ctx) // Reader.DocumentHashes may see only refreshed writes
	s.recordTimeSpentOnTarget(began, 0)
	if err != nil {
		return err
	}
	var helpers sync.WaitGroup
	defer helpers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pages, cursor := make(chan tablePage, pagesAhead), s.cursor
	helpers.Go(func() { s.loadPages(ctx, cursor, pages) })
	// Compute the checksums of the target's IDs now, in parallel, if this scan is fast. They reveal
	// documents without a row (see idChecksums). A throttled scan computes them at its end instead.
	// Otherwise the rows inserted during its long run would make the checksums differ, which costs
	// extra queries.
	if s.pacer().isAtFullSpeed() && s.targetSums == nil {
		// An error can be ignored: s.targetSums stays nil, so findOrphanedDocuments computes the
		// checksums later.
		helpers.Go(func() { s.targetSums, _ = s.computeTargetIDChecksums(ctx) })
	}
	for n := 0; !s.tableScanned; n++ {
		var page tablePage
		select {
		case page = <-pages:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if page.err != nil {
			return page.err
		}
		if p := s.pacer(); p.background && n < roundTripSamples {
			p.measureRoundTrip(ctx, s.cfg, page.comparisons)
		}
		began := time.Now()
		err := s.readTargetHashes(ctx, page.comparisons)
		s.recordTimeSpentOnTarget(began, len(page.comparisons))
		if err != nil {
			return err
		}
		if err := each(page.comparisons); err != nil {
			return err
		}
		s.cfg.Sample.recordComparisons(page.comparisons)
		for id, p := range page.comparisons {
			if p.want.exists && p.got.exists {
				s.matchedSums.add(id)
			}
		}
		s.cursor, s.tableScanned = page.next, page.next == ""
	}
	helpers.Wait()
	return nil
}

func (s *scan) loadPages(ctx context.Context, cursor string, pages chan<- tablePage) {
	for {
		page := s.loadPage(ctx, cursor)
		select {
		case pages <- page:
		case <-ctx.Done():
			return
		}
		if cursor = page.next; page.err != nil || cursor == "" {
			return
		}
	}
}

func (s *scan) loadPage(ctx context.Context, cursor string) (page tablePage) {
	page.err = s.queryPreferringReplica(ctx, func(ctx context.Context, from *write.Loader) (int, error) { return page.load(ctx, from, cursor) })
	return page
}

// load reads the page after the cursor, and returns its number of rows.
func (page *tablePage) load(ctx context.Context, from *write.Loader, cursor string) (rows int, err error) {
	var keys []string
	if keys, page.next, err = from.Keys(ctx, cursor, write.MaxKeys); err == nil {
		page.comparisons, err = loadExpectedHashes(ctx, from, keys)
	}
	return len(keys), err
}

// listTargetIDs passes the IDs of all documents in the target to the callback, page by page.
func (s *scan) listTargetIDs(ctx context.Context, each func(ids []string) error) error {
	began := time.Now()
	return s.cfg.view().ListBelow(ctx, math.MaxInt64, func(ids []string) error {
		s.recordTimeSpentOnTarget(began, 0)
		err := each(s.inScope(ids))
		if err == nil && s.pacer().background {
			err = s.pacer().awaitTurn(ctx)
		}
		began = time.Now()
		return err
	})
}

// computeTargetIDChecksums returns the checksum of the IDs in the target, or nil and an error.
func (s *scan) computeTargetIDChecksums(ctx context.Context) (*idChecksums, error) {
	var sums idChecksums
	err := s.listTargetIDs(ctx, func(ids []string) error {
		for _, id := range ids {
			sums.add(id)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &sums, nil
}

// findOrphanedDocuments looks for documents whose rows no longer exist, which a scan of the
// table cannot find. It uses checksums to narrow down the candidates (see idChecksums). It passes
// each candidate's hashes, from the query and from the target, to the callback.
func (s *scan) findOrphanedDocuments(ctx context.Context, each func(map[string]comparison) error) (err error) {
	if s.targetSums == nil {
		s.targetSums, err = s.computeTargetIDChecksums(ctx)
	}
	if err != nil || *s.targetSums == s.matchedSums {
		return err
	}
	return s.listTargetIDs(ctx, func(ids []string) error {
		ids = slices.DeleteFunc(ids, func(id string) bool {
			bucket, _ := checksumBucketOf(id)
			return s.targetSums[bucket] == s.matchedSums[bucket]
		})
		if len(ids) == 0 {
			return nil
		}
		var pairs map[string]comparison
		err := s.queryPreferringReplica(ctx, func(ctx context.Context, from *write.Loader) (_ int, err error) {
			pairs, err = loadExpectedHashes(ctx, from, ids)
			return len(ids), err
		})
		if err != nil {
			return err
		}
		began := time.Now()
		stored, err := readStates(ctx, s.cfg.view(), ids)
		s.recordTimeSpentOnTarget(began, len(ids))
		if err != nil {
			return err
		}
		for id, got := range stored {
			if pair, loaded := pairs[id]; loaded {
				pairs[id] = comparison{want: pair.want, got: got}
			}
		}
		return each(pairs)
	})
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
