package store

import (
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Sizes.
const (
	// maxKeys and maxBytes bound the documents that are loaded and written at once. A single
	// document may exceed maxBytes.
	maxKeys, maxBytes = 1000, 4 << 20
	// maxWriters is how many such writes a store runs at once, besides one small write.
	maxWriters = target.Writers - 1
	// A transaction or batch is small, and likely a user's edit, if it has at most maxSmall
	// documents in a partition. It is combined with others, overtakes, and uses the primary.
	maxSmall = pace.Small
	// maxCombined bounds a write of several small batches.
	maxCombined = pace.Combined
)

// Lag.
const (
	maxEditWait = overtake.MaxWait
	// maxMergeTime is how long a backlog is read before its documents are written.
	maxMergeTime = 10 * time.Second
	// fetchPollInterval is how often a handler that reads on checks for fetched messages.
	fetchPollInterval = 5 * time.Millisecond
)

// Repeats.
const (
	// maxRepeatPause is how long the changes of a repeated document may collect.
	maxRepeatPause = 2 * time.Second
	// repeatBurst is the database time that repeated documents may take before the first pause.
	repeatBurst = 250 * time.Millisecond
)

// The target.
const (
	// slowRequest is the duration of a write request from which the next ones get no larger.
	slowRequest = 7 * time.Second
	// overloadWindow is how long a response says something about the target's capacity. For so long
	// after a pause, the target gets one request at a time.
	overloadWindow = 10 * time.Second
)

// Budgets limit the database time of the stores of one pipeline in a process.
type Budgets struct {
	background *pace.Budget // nil if background passes are off
	waits      *pacer       // for the passes that 'store wait' needs
	repairs    *pacer       // nil if their rate is not limited
	repeats    *pace.Budget // nil if repeats are not limited

	mu        sync.Mutex
	nextStart time.Time // of a background pass
}

// Limits holds a pipeline's settings for its Budgets. A share is a fraction of the time.
type Limits struct {
	BackgroundShare float64 // for background passes; 0 disables them
	RepeatShare     float64 // for repeated documents and delay messages; 0: unlimited
	RepairRate      int     // rows compared per second after an unclean restart; 0: unlimited
}

// NewBudgets returns the budgets that the stores of a pipeline share.
func NewBudgets(l Limits) *Budgets {
	b := &Budgets{waits: newScanPacer(waitShare)}
	if b.waits.burst = waitBurst; l.BackgroundShare > 0 {
		b.background = pace.NewBudget(l.BackgroundShare)
	}
	if l.RepeatShare > 0 {
		b.repeats = pace.NewBudget(l.RepeatShare)
	}
	if l.RepairRate > 0 {
		b.repairs = &pacer{account: pace.NewAccount(1), rate: l.RepairRate}
	}
	return b
}

// Memory limits what the stores of a process hold together. Its zero value is ready for use.
type Memory struct {
	documents memoryPool // between their load and their write
	ids       memoryPool // of merged backlogs
}

// poolBytes is the size of a memoryPool, and minBytes what even an empty one grants.
const poolBytes, minBytes = 32 << 20, 128 << 10

// memoryPool grants less as it empties. It never blocks, so a store whose target hangs makes the
// batches of the other stores smaller, but stops none.
type memoryPool struct {
	mu   sync.Mutex
	used int
}

// take reserves and returns up to maxBytes.
func (p *memoryPool) take() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := min(max((poolBytes-p.used)/8, minBytes), maxBytes)
	p.used += n
	return n
}

func (p *memoryPool) release(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used -= n
}

// consumerMemory returns consumer.Config.Memory for each of a process's stores.
func consumerMemory(stores int) int { return min(max(64<<20/max(1, stores), 4<<20), 16<<20) }
