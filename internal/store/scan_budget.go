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
}

// NewBudgets returns the budgets of a pipeline. backgroundShare is the fraction of time for
// background passes; 0 disables them.
func NewBudgets(backgroundShare float64) *Budgets {
	b := &Budgets{waits: newPacer(waitShare)}
	if b.waits.burst = waitBurst; backgroundShare > 0 {
		b.background = newBudget(backgroundShare)
	}
	return b
}

const (
	// Reconciliation passes that the command 'store wait' waits for run at full speed for
	// waitBurst, and then use waitShare of the time.
	waitShare, waitBurst = 0.5, 5 * time.Second
	// backgroundBurst lets the background pass of a small store run without a pause.
	backgroundBurst = time.Second
	// startInterval staggers background passes that are due at once, as after a restart.
	startInterval = 250 * time.Millisecond
	// maxPause keeps the pause after one page below the lifetime of a search engine's scroll.
	maxPause = 5 * time.Minute
	// A step that takes longer was stalled, not working: the process was frozen, or a server was
	// down. Without these limits, an outage of minutes would suspend passes for hours.
	maxStep, maxFailedStep = 10 * time.Second, time.Second
)

// timeBudget limits scans to a fraction of the elapsed time. A scan's pacer runs a query first, and
// then owes the query's duration as a debt. As time passes, the budget pays off all debts at equal
// rates, so a small store never waits behind a large store.
type timeBudget struct {
	share float64 // above 0 and up to 1

	mu        sync.Mutex
	debts     map[*pacer]time.Duration
	settled   time.Time
	nextStart time.Time
}

func newBudget(share float64) *timeBudget {
	return &timeBudget{share: share, debts: map[*pacer]time.Duration{}}
}

// charge adds a query's duration to the time that a scan owes, and then reduces all debts by the
// budget that has accrued since the last call.
func (b *timeBudget) charge(p *pacer, cost time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.debts[p] += cost
	credit := time.Duration(float64(min(time.Since(b.settled), math.MaxInt64/2)) * b.share)
	b.settled = time.Now()
	// Split the accrued time equally among the scans. What one scan does not need goes to the
	// others.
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

// requiredPause returns how long a scan must pause until it has overdrawn its time budget by no
// more than allowed.
func (b *timeBudget) requiredPause(p *pacer, allowed time.Duration) time.Duration {
	b.charge(p, 0)
	b.mu.Lock()
	defer b.mu.Unlock()
	due, total := max(0, b.debts[p]-allowed), time.Duration(0)
	for _, debt := range b.debts {
		total += min(debt, due)
	}
	return time.Duration(float64(total) / b.share)
}

// awaitTurnToStartScan returns once it is the caller's turn to start a pass.
func (b *timeBudget) awaitTurnToStartScan(ctx context.Context) bool {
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
	// background is set if the target's time is charged too, and not only the database's time.
	background bool
}

// newPacer returns a pacer with a budget of its own.
func newPacer(share float64) *pacer { return &pacer{budget: newBudget(share)} }

// newRatePacer returns a pacer that limits only the rows per second.
func newRatePacer(rows int) *pacer { return &pacer{budget: newBudget(1), rate: rows} }

// atFullSpeed reports whether the steps follow each other without a noticeable pause.
func (p *pacer) atFullSpeed() bool {
	return p.burst >= waitBurst || p.budget.share == 1 && (p.rate == 0 || p.rate >= requestedRate)
}

// awaitTurn returns once the next step may run.
func (p *pacer) awaitTurn(ctx context.Context) error {
	for deadline := time.Now().Add(maxPause); ; { // new debts of other pacers prolong the pause
		pause := min(p.budget.requiredPause(p, p.burst), time.Until(deadline))
		if pause < time.Millisecond || !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

// runPaced runs a step in the database after the pause that the earlier steps require, and returns
// its duration.
func (p *pacer) runPaced(ctx context.Context, step func() (rows int, err error)) (time.Duration, error) {
	if err := p.awaitTurn(ctx); err != nil {
		return 0, err
	}
	return p.runWithoutPause(step)
}

// runWithoutPause runs a step at once, charges its cost, and returns its duration.
func (p *pacer) runWithoutPause(step func() (rows int, err error)) (time.Duration, error) {
	p.budget.charge(p, 0) // drops the credit for idle time, which must not offset the step
	began := time.Now()
	rows, err := step()
	took := min(time.Since(began), maxStep)
	if err != nil {
		took = min(took, maxFailedStep)
	}
	cost := took
	if p.rate > 0 {
		cost = time.Duration(rows) * time.Second / time.Duration(p.rate)
	}
	p.budget.charge(p, cost)
	return took, err
}
