package dependency

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
)

// Usage is the work that the changes of one table have caused for a store, since this node started.
type Usage struct {
	Updates    uint64        // documents that were sent to the store
	LookupTime time.Duration // in the database
}

type usage struct {
	updates    atomic.Uint64
	lookupTime atomic.Int64
	debts      [lanes]*pace.Account
}

func (t *Tracker) usageOf(store, table string) *usage {
	fresh := &usage{}
	for n := range firstLane {
		fresh.debts[n] = t.deferred.budget.NewAccount()
	}
	fresh.debts[firstLane] = pace.NewAccount(pace.ScanShare)

	u, _ := t.usage.LoadOrStore([2]string{store, table}, fresh)
	return u.(*usage)
}

// forgetUsageExcept discards the usage of all other stores.
func (t *Tracker) forgetUsageExcept(generations []Generation) {
	tracked := map[string]bool{}
	for i := range generations {
		tracked[generations[i].Store] = true
	}

	for key := range t.usage.Range {
		if storeAndTable, _ := key.([2]string); !tracked[storeAndTable[0]] {
			t.usage.Delete(key)
		}
	}
}

// Usage returns the work that a table has caused for a store.
func (t *Tracker) Usage(store, table string) Usage {
	u := t.usageOf(store, table)
	return Usage{Updates: u.updates.Load(), LookupTime: time.Duration(u.lookupTime.Load())}
}

// Deferred describes the deferred rows of one table.
type Deferred struct {
	Rows   int
	Column string        // one that has changed; "" if unknown
	Age    time.Duration // of the oldest change

	Large  bool // some wait for the number of their documents, and not for the budget
	Unsent int  // the documents that large lookups have found, and not published yet
}

// Add returns the description of the rows of both.
func (d Deferred) Add(other Deferred) Deferred {
	return Deferred{
		Rows:   d.Rows + other.Rows,
		Column: cmp.Or(d.Column, other.Column),
		Age:    max(d.Age, other.Age),
		Large:  d.Large || other.Large,
		Unsent: d.Unsent + other.Unsent,
	}
}

// Deferred returns the deferred rows of a generation by table, and the age of the oldest change.
func (t *Tracker) Deferred(group string) (byTable map[string]Deferred, age time.Duration) {
	t.deferred.mu.Lock()
	defer t.deferred.mu.Unlock()

	byTable = map[string]Deferred{}
	counted := map[[2]string]bool{} // a row can be in several sets
	for id, s := range t.deferred.sets {
		if id.Group != group {
			continue
		}

		d := Deferred{Column: s.column, Age: time.Since(oldestChange(s.rows)), Large: s.isLarge(), Unsent: s.run.unsent}
		for _, row := range s.rows {
			if key := [2]string{id.Table, row.values}; !counted[key] {
				counted[key] = true
				d.Rows++
			}
		}

		byTable[id.Table] = byTable[id.Table].Add(d)
		age = max(age, d.Age)
	}
	return byTable, age
}
