package store

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Budgets throttle the reconciliation passes of all stores that read from one pipeline's database.
type Budgets struct {
	background *timeBudget // nil if background passes are off
	waits      *pacer      // for the passes that 'store wait' needs
	repairs    *pacer      // nil if their rate is not limited
	repeats    *timeBudget // see SetRepeatShare; may be nil
}

// NewBudgets returns the limits on reconciliation that all stores of a pipeline share.
// backgroundShare is the fraction of time that routine background reconciliation may spend working,
// such as 0.01 for 1%. 0 disables background reconciliation.
func NewBudgets(backgroundShare float64) *Budgets {
	b := &Budgets{waits: newScanPacer(waitShare)}
	if b.waits.burst = waitBurst; backgroundShare > 0 {
		b.background = newTimeBudget(backgroundShare)
	}
	return b
}

const (
	// While a 'store wait' command waits for a reconciliation, the reconciliation runs at full
	// speed for the duration waitBurst. It is then throttled to the fraction waitShare of the time.
	waitShare, waitBurst = 0.5, 5 * time.Second
	// backgroundBurst is how long a background reconciliation may work before its first pause, so
	// that a small store is reconciled without any pause.
	backgroundBurst = time.Second
	// startInterval is the minimum time between the starts of two stores' background
	// reconciliations. After a restart, all of them are due at once.
	startInterval = 250 * time.Millisecond
	// maxPause caps the pause between two pages, so that the search engine's scroll does not
	// expire.
	maxPause = 5 * time.Minute
	// maxCountedQueryTime and maxCountedFailureTime cap the duration that is counted for one
	// successful and one failed query. A longer query was stalled, not working: the process was
	// frozen, or a server was down. The pause after a query is a multiple of its duration, so
	// without the caps an outage of minutes would suspend reconciliation for hours.
	maxCountedQueryTime, maxCountedFailureTime = 10 * time.Second, time.Second
)

// timeBudget limits a group of table scans to a fraction of the elapsed time. With a share of 0.1,
// for example, a query that took 1 s is followed by a pause of about 10 s.
//
// Each scan has a pacer. A query runs first, and its duration is then recorded as the pacer's debt,
// which the scan must wait out. Elapsed time, multiplied by the share, reduces the debts of all
// pacers equally, so a small store never waits behind a large store.
type timeBudget struct {
	share float64 // above 0 and up to 1

	mu        sync.Mutex
	debts     map[*pacer]time.Duration
	settled   time.Time
	nextStart time.Time
}

func newTimeBudget(timeFraction float64) *timeBudget {
	return &timeBudget{share: timeFraction, debts: map[*pacer]time.Duration{}}
}

// recordQueryTime adds a query's duration to p's debt: the query time that p must still make up for
// by pausing. It also reduces all debts for the time elapsed since the last call. With a share of
// 0.1, for example, 10 s cancel 1 s of debt in total.
func (b *timeBudget) recordQueryTime(p *pacer, cost time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.debts[p] += cost
	credit := time.Duration(float64(min(time.Since(b.settled), math.MaxInt64/2)) * b.share)
	b.settled = time.Now()
	// Split the credit equally among the scans. If a scan's debt is less than its part, the
	// remainder goes to the others.
	left := time.Duration(len(b.debts))
	for _, debt := range slices.Sorted(maps.Values(b.debts)) {
		if debt > credit/left {
			break
		}
		if credit, left = credit-debt, left-1; left == 0 {
			clear(b.debts)
			return
		}
	}
	for one, debt := range b.debts {
		if b.debts[one] = debt - credit/left; b.debts[one] <= 0 {
			delete(b.debts, one)
		}
	}
}

// requiredPause returns how long p must pause until its debt falls to allowedDebt. The debt is the
// query time that p has not yet made up for by pausing.
func (b *timeBudget) requiredPause(p *pacer, allowedDebt time.Duration) time.Duration {
	b.recordQueryTime(p, 0)
	b.mu.Lock()
	defer b.mu.Unlock()
	due, total := max(0, b.debts[p]-allowedDebt), time.Duration(0)
	for _, debt := range b.debts {
		total += min(debt, due)
	}
	return time.Duration(float64(total) / b.share)
}

// staggerScanStart sleeps as needed to keep the starts of two table scans startInterval apart.
// It returns false if ctx ends first.
func (b *timeBudget) staggerScanStart(ctx context.Context) bool {
	b.mu.Lock()
	pause := max(0, time.Until(b.nextStart))
	b.nextStart = time.Now().Add(pause + startInterval)
	b.mu.Unlock()
	return wait.For(ctx, pause)
}

// pacer throttles a table scan by pausing between its queries.
type pacer struct {
	budget *timeBudget
	rate   int           // rows per second; 0: unlimited
	burst  time.Duration // the debt up to which steps run without a pause
	// background is set for routine background reconciliation. Its requests to the target also
	// count against the time budget; other scans count only their database queries.
	background bool
}

// newScanPacer returns a throttle that lets one scan spend the given fraction of the time in
// queries, regardless of other scans.
func newScanPacer(timeFraction float64) *pacer {
	return &pacer{budget: newTimeBudget(timeFraction)}
}

// newRowRateLimiter returns a pacer that limits only the rows per second.
func newRowRateLimiter(rows int) *pacer { return &pacer{budget: newTimeBudget(1), rate: rows} }

// isAtFullSpeed reports whether the scan's queries follow each other without a noticeable pause.
func (p *pacer) isAtFullSpeed() bool {
	return p.burst >= waitBurst || p.budget.share == 1 && (p.rate == 0 || p.rate >= requestedRate)
}

// awaitTurn sleeps until the throttle allows the scan's next query, for at most maxPause.
func (p *pacer) awaitTurn(ctx context.Context) error {
	for deadline := time.Now().Add(maxPause); ; { // other scans' queries can prolong the pause
		pause := min(p.budget.requiredPause(p, p.burst), time.Until(deadline))
		if pause < time.Millisecond || !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

// runPaced waits until the throttle allows a query, runs the query, and returns its duration.
func (p *pacer) runPaced(ctx context.Context, step func() (rows int, err error)) (time.Duration, error) {
	if err := p.awaitTurn(ctx); err != nil {
		return 0, err
	}
	return p.runWithoutPause(step)
}

// runWithoutPause runs a query without pausing first, and returns its duration. The query still
// counts against the throttle, so it lengthens the scan's next pause.
func (p *pacer) runWithoutPause(step func() (rows int, err error)) (time.Duration, error) {
	p.budget.recordQueryTime(p, 0) // idle time before the query must not shorten the pause after it
	began := time.Now()
	rows, err := step()
	took := min(time.Since(began), maxCountedQueryTime)
	if err != nil {
		took = min(took, maxCountedFailureTime)
	}
	cost := took
	if p.rate > 0 {
		cost = time.Duration(rows) * time.Second / time.Duration(p.rate)
	}
	p.budget.recordQueryTime(p, cost)
	return took, err
}
