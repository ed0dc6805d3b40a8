// Package pace limits the load on a server. A Budget limits the rate of work, and a Size adapts the
// requests to what the server can take.
package pace

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"
)

// ScanShare is the share of each scan of a whole table that nobody has asked for, and that no
// config key governs.
const ScanShare = 0.05

// Budget limits work to a share of the elapsed time. With a share of 0.1, a query of 1 s may start
// every 10 s. For a rate, use a share of 1 and charge AtRate.
//
// Work runs first, and its cost then becomes the debt of an Account. Elapsed time pays off the
// debts of all accounts equally, so a small debt never waits behind a large one.
type Budget struct {
	share float64

	mu      sync.Mutex
	debts   map[*Account]time.Duration
	settled time.Time
}

// NewBudget returns a budget with a share above 0.
func NewBudget(share float64) *Budget {
	return &Budget{share: share, debts: map[*Account]time.Duration{}}
}

// Debtors returns the number of accounts that have a debt.
func (b *Budget) Debtors() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.settle(time.Now())
	return len(b.debts)
}

// Account is one user of a Budget. It is safe for concurrent use, and needs no closing. The zero
// Account has all of the time to itself, which suits a rate.
type Account struct {
	once   sync.Once
	shared *Budget
}

func (a *Account) budget() *Budget {
	a.once.Do(func() {
		if a.shared == nil {
			a.shared = NewBudget(1)
		}
	})
	return a.shared
}

// NewAccount returns an account without debt.
func (b *Budget) NewAccount() *Account { return &Account{shared: b} }

// NewAccount returns an account that has a budget to itself.
func NewAccount(share float64) *Account { return NewBudget(share).NewAccount() }

// AtRate returns the cost of n units, such as rows, at a rate per second. Rate 0 is unlimited.
func AtRate(n int, rate float64) time.Duration {
	if rate <= 0 {
		return 0
	}
	return time.Duration(float64(n) * float64(time.Second) / rate)
}

// Charge adds cost to the debt. A negative cost corrects an estimate.
func (a *Account) Charge(cost time.Duration) { a.ChargeSince(time.Now(), cost) }

// ChargeSince is Charge for work that began earlier: its duration counts as part of its pause.
func (a *Account) ChargeSince(began time.Time, cost time.Duration) {
	b := a.budget()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.settle(began)
	b.debts[a] += cost
	if b.debts[a] <= 0 {
		delete(b.debts, a)
	}
}

// Pause returns the time until the debt has fallen to burst. Later charges to other accounts can
// prolong it.
func (a *Account) Pause(burst time.Duration) time.Duration {
	b := a.budget()
	b.mu.Lock()
	defer b.mu.Unlock()

	b.settle(time.Now())
	due := max(0, b.debts[a]-burst)
	var total time.Duration
	for _, debt := range b.debts {
		total += min(debt, due)
	}
	return time.Duration(float64(total) / b.share)
}

// settle pays off debts with the time that has elapsed until now.
func (b *Budget) settle(now time.Time) {
	if !now.After(b.settled) {
		return
	}

	credit := time.Duration(math.Ceil(float64(min(now.Sub(b.settled), math.MaxInt64/2)) * b.share))
	b.settled = now

	// If a debt is less than its equal part, the remainder goes to the others.
	left := time.Duration(len(b.debts))
	for _, debt := range slices.Sorted(maps.Values(b.debts)) {
		if debt > credit/left {
			break
		}
		credit -= debt
		left--
		if left == 0 {
			clear(b.debts)
			return
		}
	}

	for a, debt := range b.debts {
		b.debts[a] = debt - credit/left
		if b.debts[a] <= 0 {
			delete(b.debts, a)
		}
	}
}
