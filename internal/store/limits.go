package store

import (
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/store/compare"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// Budgets limit the database time of the stores of one pipeline in a process.
type Budgets struct {
	scans   *compare.Budgets
	repeats *pace.Budget // nil if repeats are not limited
}

// Limits holds a pipeline's settings for its Budgets. A share is a fraction of the time.
type Limits struct {
	BackgroundShare float64 // for background passes; 0 disables them
	RepeatShare     float64 // for repeated documents and delay messages; 0: unlimited
	RepairRate      int     // rows compared per second after an unclean restart; 0: unlimited
}

// NewBudgets returns the budgets that the stores of a pipeline share.
func NewBudgets(l Limits) *Budgets {
	b := &Budgets{scans: compare.NewBudgets(l.BackgroundShare, l.RepairRate)}
	if l.RepeatShare > 0 {
		b.repeats = pace.NewBudget(l.RepeatShare)
	}
	return b
}

// Memory limits what the stores of a process hold together. Its zero value is ready for use.
type Memory struct {
	documents write.Pool // between their load and their write
	ids       write.Pool // of merged backlogs
}

// consumerMemory returns consumer.Config.Memory for each of a process's stores.
func consumerMemory(stores int) int { return min(max(64<<20/max(1, stores), 4<<20), 16<<20) }
