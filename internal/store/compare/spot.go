package compare

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

const (
	// minMissing is how many sampled documents must be missing to count as damage. Fewer say little
	// about the others, and are left to the background passes.
	minMissing = 3
	// droppedRetryInterval is how often documents that the target has dropped are written again.
	droppedRetryInterval = 10 * time.Minute
)

// SpotChecker notices that a target has lost many documents, whatever the cause. Check counts the
// sampled documents in the target. If several seem to be missing, RunDue finds out whether they
// are, and tells the leader, which requests the repair.
type SpotChecker struct {
	cfg *Config

	draw         draw        // belongs to DrawIfNeeded
	hasBegunDraw atomic.Bool // a draw has offered its first page
	suspicious   atomic.Bool // RunDue has work

	// These belong to RunDue.
	unreported *record.Finding

	mu        sync.Mutex
	status    record.SpotCheck
	checkedAt time.Time
	dropped   int // the sampled documents that the target has not kept, at droppedAt
	droppedAt time.Time
}

// NewSpotChecker returns a spot checker; it starts nothing.
func NewSpotChecker(cfg *Config) *SpotChecker { return &SpotChecker{cfg: cfg} }

// Status returns the result of the spot checks, and the time of the last; zero before the first.
func (c *SpotChecker) Status() (record.SpotCheck, time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status, c.checkedAt
}

// Suspect makes RunDue examine the sample at once.
func (c *SpotChecker) Suspect() {
	c.suspicious.Store(true)
	c.cfg.Wake()
}

// applies reports whether this process should check the generation now. During a reindex a catch-up
// cannot end, and the documents are about to be replaced.
func (c *SpotChecker) applies(answer *record.Answer, known *record.Generation) bool {
	isLive := known == answer.Record.Live && answer.Record.Next == nil && known.Phase() == record.Following
	return isLive && answer.InCharge && c.cfg.Target.Reader != nil && c.cfg.MayRun() == nil
}

func (c *SpotChecker) stillApplies() bool {
	answer := c.cfg.Leader.CachedState()
	return c.applies(answer, answer.StateOf(c.cfg.Generation))
}

// enoughMissing returns how many of the sampled documents must be missing to count as damage. After
// damage one is enough, because it may be the start of the next.
func (c *SpotChecker) enoughMissing(sampled int) int {
	answer := c.cfg.Leader.CachedState()
	if answer.StateOf(c.cfg.Generation).Damage.IsRecent(answer.Now) {
		return 1
	}
	if !c.isSampleRepresentative() {
		return minMissing
	}
	return max(1, min(minMissing, sampled))
}

// isSampleRepresentative reports whether a small sample means that there are few documents. Before
// a draw, it may hold just those that this process has written.
func (c *SpotChecker) isSampleRepresentative() bool {
	return c.hasBegunDraw.Load() || c.cfg.Sample.snapshot().Drawn
}

// Check is the periodic spot check, which takes one request to the target and no query. It reports
// whether it has found a sample, and all of it.
func (c *SpotChecker) Check(ctx context.Context, answer *record.Answer, known *record.Generation) (intact bool, _ error) {
	if !c.applies(answer, known) {
		return false, nil
	}

	sample := c.cfg.Sample.snapshot()
	ids := sample.IDs
	present, err := c.cfg.view().CountOf(ctx, ids)
	if err != nil {
		return false, err
	}

	missing := len(ids) - present
	suspicious := missing >= c.enoughMissing(len(ids))

	c.mu.Lock()
	c.status.Sampled = len(ids)
	c.checkedAt = time.Now()
	if c.dropped > 0 {
		suspicious = missing != c.dropped || time.Since(c.droppedAt) >= droppedRetryInterval
	}
	if !suspicious {
		c.status.Inconclusive = len(ids) == 0 && !sample.Drawn
	}
	c.mu.Unlock()

	if suspicious {
		c.Suspect()
	}
	return len(ids) > 0 && missing == 0, nil
}

// RunDue examines the sample if Check or a 'store wait' has asked for that.
func (c *SpotChecker) RunDue(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if !c.applies(answer, known) {
		return nil
	}

	request, isOpen := c.cfg.Requests.Open(answer, record.ToSpotCheck)
	awaited := isOpen && c.isSampleRepresentative()
	if !c.suspicious.Swap(false) && !awaited {
		return c.reportDamage(ctx)
	}

	concluded, err := c.examine(ctx)
	if err != nil {
		return fmt.Errorf("checking a sample of the documents: %w", err)
	}

	c.mu.Lock()
	c.status.Inconclusive = !concluded
	c.mu.Unlock()

	if err := c.reportDamage(ctx); err != nil || !concluded || !awaited {
		return err
	}

	c.cfg.Requests.Confirm(ctx, request)
	return nil
}

// examine finds the sampled documents that the target has lost, and writes them again. Those that
// come back are damage. It reaches no conclusion while the store cannot catch up.
func (c *SpotChecker) examine(ctx context.Context) (concluded bool, err error) {
	missing := c.cfg.Sample.watch()
	sampled := len(missing)
	enough := c.enoughMissing(len(missing))

	// A document is rightly missing while its change is on the way. One catch-up would not tell
	// that from a row that was deleted and inserted again meanwhile.
	for round := 0; round <= rechecks && len(missing) >= enough; round++ {
		if round > 0 && !c.hasCaughtUp(ctx) {
			return false, nil
		}

		if missing, err = c.keepLost(ctx, missing, enough); err != nil {
			return false, err
		}
	}

	var dropped []string
	if len(missing) >= enough {
		if dropped, err = c.restore(ctx, missing, sampled, enough); err != nil {
			return false, err
		}
	}

	c.recordDropped(dropped, sampled)
	return true, nil
}

// hasCaughtUp waits for a catch-up. A store that lags too much for one reports that elsewhere.
func (c *SpotChecker) hasCaughtUp(ctx context.Context) bool {
	return c.cfg.CatchUp(ctx) == nil && c.stillApplies()
}

// restore rewrites the missing documents, reports them if they are damage, and returns those that
// the target has dropped.
//
// A rewrite destroys the evidence. If the process died before the leader had the finding, the
// sample would be whole and the rest of the target empty. So half of the documents stay missing
// until then.
func (c *SpotChecker) restore(ctx context.Context, missing []string, sampled, enough int) (dropped []string, _ error) {
	var restored []string
	reported := false
	untried := len(missing)

	for half := range slices.Chunk(missing, (len(missing)+1)/2) {
		back, gone, err := c.rewrite(ctx, half)
		if err != nil {
			return nil, err
		}
		restored = append(restored, back...)
		dropped = append(dropped, gone...)
		untried -= len(half)

		if reported || len(restored) == 0 || len(restored)+len(dropped) < enough {
			continue
		}

		reported = true
		c.unreported = &record.Finding{Missing: len(restored) + untried, Sampled: sampled, Examples: Examples(restored)}
		c.cfg.Logger.WarnContext(ctx, "spot checks have found documents missing from the target (damage)",
			"missing", c.unreported.Missing, "sampled", sampled, "ids", c.unreported.Examples)
		if err := c.reportDamage(ctx); err != nil {
			return nil, err
		}
	}
	return dropped, nil
}

// keepLost returns the IDs that the target lacks, although the query returns them and no change has
// rewritten them. It spares the database if they are too few to matter.
func (c *SpotChecker) keepLost(ctx context.Context, ids []string, enough int) ([]string, error) {
	ids, err := c.keepMissing(ctx, ids)
	if err != nil {
		return nil, err
	}

	ids = c.cfg.Sample.keepUnwritten(ids)
	if len(ids) < enough {
		return ids, nil
	}

	// Data loss and evictions have their own repair, a reindex.
	if marker := c.cfg.Target.Marker; marker != nil {
		mark := c.cfg.state().Mark
		if err := marker.CheckAndRaiseDataLossCounter(ctx, c.cfg.Generation, mark, mark); err != nil {
			return nil, err
		}
	}

	pairs, err := loadExpectedHashes(ctx, c.cfg.Loader, ids)
	if err != nil {
		return nil, err
	}

	var lost []string
	for _, id := range ids {
		if pairs[id].want.isDocument() {
			lost = append(lost, id)
		} else {
			c.cfg.Sample.set(id, false)
		}
	}
	return lost, nil
}

// keepMissing returns the IDs that the target lacks. It sees every acknowledged write.
func (c *SpotChecker) keepMissing(ctx context.Context, ids []string) ([]string, error) {
	began := time.Now()
	stored, err := readStates(ctx, c.cfg.view(), ids)
	c.cfg.Meter.Add(write.Target, time.Since(began))

	return slicesx.WithoutFunc(ids, func(id string) bool { return stored[id].exists }), err
}

// rewrite writes missing documents again, which shows whether a pass could repair the others. A
// document that is deleted or rejected now is in neither result.
func (c *SpotChecker) rewrite(ctx context.Context, ids []string) (restored, dropped []string, _ error) {
	version, err := c.cfg.Backlog.ReserveVersion(ctx)
	if err != nil {
		return nil, nil, err
	}

	var accepted []string
	err = c.cfg.Loader.Load(ctx, target.NewDocuments(ids, version), func(loaded []target.Document, rejected map[string]error) error {
		if err := c.cfg.Writer.WriteRepairs(ctx, loaded, rejected); err != nil {
			return err
		}

		for _, d := range loaded {
			if d.Body != nil && rejected[d.ID] == nil {
				accepted = append(accepted, d.ID)
			}
		}
		return nil
	})

	if err == nil {
		dropped, err = c.keepMissing(ctx, accepted)
	}
	if err != nil {
		// Some of the sample may be whole again, and would then hide the damage from the next
		// check.
		return ids, nil, nil //nolint:nilerr // the pass meets the error again, and reports it
	}

	return slices.DeleteFunc(accepted, func(id string) bool { return slices.Contains(dropped, id) }), dropped, nil
}

// recordDropped remembers the documents that the target has accepted, but not kept.
func (c *SpotChecker) recordDropped(dropped []string, sampled int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.status.Sampled = sampled
	c.checkedAt = time.Now()
	c.dropped = len(dropped)
	c.droppedAt = time.Now()

	if len(dropped) == 0 || len(dropped) < min(minMissing, sampled) {
		c.status.Dropped = record.Finding{}
		c.status.DroppedSince = time.Time{}
		return
	}

	c.status.Dropped = record.Finding{Missing: len(dropped), Sampled: sampled, Examples: Examples(dropped)}
	if c.status.DroppedSince.IsZero() {
		c.status.DroppedSince = c.cfg.Leader.CachedState().Now
	}
}

// reportDamage sends the last finding to the leader.
func (c *SpotChecker) reportDamage(ctx context.Context) error {
	if c.unreported == nil {
		return nil
	}

	event := record.Event{Generation: c.cfg.Generation, Damage: c.unreported}
	if err := c.cfg.Leader.Send(ctx, event); err != nil {
		return err
	}

	c.unreported = nil
	return nil
}
