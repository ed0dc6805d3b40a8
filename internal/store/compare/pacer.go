package compare

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// While a 'store wait' command waits for a pass, the pass runs at full speed for the duration
	// waitBurst. It is then throttled to the fraction waitShare of the time.
	waitBurst = 5 * time.Second
	waitShare = 0.5

	// backgroundBurst is how long a background pass may work before its first pause, so that a
	// small store is reconciled without any pause.
	backgroundBurst = time.Second
	// startInterval is the minimum time between the starts of two stores' background
	// passes. After a restart, all of them are due at once.
	startInterval = 250 * time.Millisecond

	// maxPause caps the pause between two pages. A scan repairs what it has found, and saves its
	// position, only between pages.
	maxPause = 5 * time.Minute
	// maxCountedFailureTime caps the duration that is counted for a failed query. The pause after a
	// query is a multiple of its duration, so an outage of minutes would suspend passes for hours.
	maxCountedFailureTime = time.Second
)

// Budgets limit the database time of the scans of one pipeline's stores in a process.
type Budgets struct {
	background *pace.Budget // nil if background passes are off
	waits      *pacer       // for the passes that 'store wait' needs
	repairs    *pacer       // nil if their rate is not limited

	mu        sync.Mutex
	nextStart time.Time // of a background pass
}

// NewBudgets returns budgets. A backgroundShare of 0 disables background passes. repairRate is in
// rows per second, and 0 means unlimited.
func NewBudgets(backgroundShare float64, repairRate int) *Budgets {
	b := &Budgets{waits: newScanPacer(waitShare)}
	b.waits.burst = waitBurst
	if backgroundShare > 0 {
		b.background = pace.NewBudget(backgroundShare)
	}
	if repairRate > 0 {
		b.repairs = &pacer{account: pace.NewAccount(1), rate: repairRate}
	}
	return b
}

// Pacers throttle the passes of one store, with one pacer for each record.Pace.
type Pacers struct {
	*Budgets

	store   *pacer
	routine *pacer // nil if background passes are off
}

// NewPacers returns the pacers of a store whose reconcile_share is share.
func (b *Budgets) NewPacers(share float64) *Pacers {
	p := &Pacers{Budgets: b, store: newScanPacer(share)}
	if b.background != nil {
		p.routine = &pacer{account: b.background.NewAccount(), burst: backgroundBurst, background: true, rechecksAtOnce: true}
	}
	return p
}

// staggerScanStart sleeps as needed to keep the starts of two table scans startInterval apart.
// It returns false if ctx ends first.
func (b *Budgets) staggerScanStart(ctx context.Context) bool {
	b.mu.Lock()
	pause := max(0, time.Until(b.nextStart))
	b.nextStart = time.Now().Add(pause + startInterval)
	b.mu.Unlock()
	return wait.For(ctx, pause)
}

// pacer throttles a table scan by pausing between its queries.
type pacer struct {
	account *pace.Account
	rate    int           // if set, rows per second are limited instead of time
	burst   time.Duration // the debt up to which steps run without a pause
	// background is set for a background pass. Its requests to the target also count against the
	// time budget; other scans count only their database queries.
	background bool
	// rechecksAtOnce is set if the pauses would leave mismatched documents stale for minutes: see
	// scan.runRecheckQuery.
	rechecksAtOnce bool
	roundTrip      atomic.Int64 // to the target; see measureRoundTrip
}

// newScanPacer returns a throttle that lets one scan spend the given fraction of the time in
// queries, regardless of other scans.
func newScanPacer(timeFraction float64) *pacer {
	return &pacer{account: pace.NewAccount(timeFraction)}
}

// pause returns the time until the throttle allows the next query.
func (p *pacer) pause() time.Duration { return p.account.Pause(p.burst) }

type scanQuery func(context.Context) (rows int, err error)

// run runs a step without pausing first, and returns its duration. The step's cost lengthens the
// next pause.
func (p *pacer) run(ctx context.Context, step scanQuery) (time.Duration, error) {
	began := time.Now()
	ctx, elapsed := source.WithStopwatch(ctx)
	ctx, inDatabase := source.WithDatabaseTime(ctx)
	rows, err := step(ctx)

	limit := write.MaxCountedQueryTime
	if err != nil {
		limit = maxCountedFailureTime
	}
	took := min(elapsed(), limit)

	switch {
	case p.rate > 0:
		p.account.ChargeSince(began, pace.AtRate(rows, float64(p.rate)))
	case p.background:
		p.account.ChargeSince(began, took)
	default:
		p.account.ChargeSince(began, min(inDatabase(), limit))
	}
	return took, err
}
