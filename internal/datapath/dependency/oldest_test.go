package dependency_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/source"
)

func TestLookup_StuckLookupHoldsUpOnlyItsOwnStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.generations = append(r.generations, dependency.Generation{
			Store: "cache", Name: "b", Group: "b", Table: products, Started: true, Trace: shopTrace(),
		})
		r.lookupTime = 50 * time.Second
		r.start()

		r.change(tableOf(categories), kafkasync.Created, "", "1 0 0 0", "x")
		r.advance(time.Second)
		r.locked(func() { r.lookupTime = 0 })
		r.advance(2 * time.Second)

		r.wantList("messages", &r.sent, "101 for b")
		if last := r.LastQueuedJobID(); !r.HasJobsUpTo("a", last) || r.HasJobsUpTo("b", last) {
			t.Errorf("got jobs for a: %t, and for b: %t, want them only for a",
				r.HasJobsUpTo("a", last), r.HasJobsUpTo("b", last))
		}
	})
}

func TestOldestWork_DeferredRowIsAsOldAsItsCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.load.Paused = true
		r.start()

		committed := time.Now().Add(-time.Hour)
		change := &source.Change{
			Table: tableOf(categories), Op: kafkasync.Created, New: row("1 0 0 0"),
			Committed: committed,
		}
		r.AppendDocumentMessages(nil, &r.buf, change)
		r.advance(5 * time.Second)

		if lookups, deferred := r.OldestWork(); len(lookups) > 0 || !deferred["a"].Committed.Equal(committed) {
			t.Errorf("got the lookups %v and the deferred rows %v, want only a row from %s",
				lookups, deferred, committed)
		}
	})
}
