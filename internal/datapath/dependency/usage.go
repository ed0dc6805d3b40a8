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
	repeats    [lanes]*pace.Account
}

func (t *Tracker) usageOf(store, table string) *usage {
	fresh := &usage{}
	for i := range fresh.repeats {
		fresh.repeats[i] = t.deferred.budget.NewAccount()
	}
	u, _ := t.usage.LoadOrStore([2]string{store, table}, fresh)
	return u.(*usage)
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
}

// Deferred returns the deferred rows of a generation by table, and the age of the oldest change.
func (t *Tracker) Deferred(group string) (byTable map[string]Deferred, age time.Duration) {
	t.deferred.mu.Lock()
	defer t.deferred.mu.Unlock()
	byTable = map[string]Deferred{}
	for id, s := range t.deferred.sets {
		if d := byTable[id.Table]; id.Group == group {
			d = Deferred{Rows: max(d.Rows, len(s.rows)), Column: cmp.Or(d.Column, s.column), Age: max(d.Age, time.Since(oldestChange(s.rows)))}
			byTable[id.Table], age = d, max(age, d.Age)
		}
	}
	return byTable, age
}
