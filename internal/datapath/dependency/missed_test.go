package dependency_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

func TestTracker_LooksUpRowsOfGapAsInserts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.lookupTime = time.Second
		r.start()
		defer r.stop()

		if got := r.JoinColumns(variants); !slices.Equal(got, []string{"parent"}) {
			t.Errorf("got the join columns %q, want parent", got)
		}

		rowsOf := func(name string) []source.Change {
			table := tableOf(name)
			return []source.Change{
				{Table: table, Op: kafkasync.Refreshed, New: row("1 7 0 0")},
				{Table: table, Op: kafkasync.Refreshed, New: row("2 7 0 0")},
			}
		}
		if r.QueueLookups(rowsOf(settings)) != nil || r.QueueLookups(rowsOf("public.other")) != nil {
			t.Error("got work for a table without lookups, want none")
		}

		done := r.QueueLookups(rowsOf(variants))
		if done() {
			t.Error("got a finished lookup at once, want it pending")
		}
		r.advance(2 * time.Second)
		if !done() {
			t.Error("got a pending lookup after 2s, want it done")
		}

		r.wantList("messages", &r.sent, "107 for a")
		r.wantList("passes", &r.passes)
	})
}
