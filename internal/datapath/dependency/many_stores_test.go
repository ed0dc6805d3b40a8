package dependency_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
)

// addGenerations adds traced generations, each with its own root table.
func (f *trackerFixture) addGenerations(n int) {
	f.locked(func() {
		for range n {
			name := fmt.Sprint("t", len(f.generations))
			f.generations = append(f.generations,
				dependency.Generation{Store: name, Group: name, Table: "public." + name, Trace: shopTrace()})
		}
	})
}

func TestTracker_ReadsNewTableDefinitionsInOneCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.addGenerations(2)
		r.start()

		r.locked(func() {
			r.generations = append(r.generations,
				dependency.Generation{Group: "b", Table: "public.t1", Trace: shopTrace()})
		})
		r.advance(time.Second)

		r.wantList("described tables", &r.describedTables, products, "public.t1", "public.t2", "public.t1")
		if r.described != 2 {
			t.Errorf("got %d calls of Describe, want one at the start and one for the new fill", r.described)
		}
	})
}

func TestTracker_RestartsOnceForStoresAddedTogether(t *testing.T) {
	for name, test := range map[string]struct{ traced, seconds int }{
		"all are traced":           {traced: 5, seconds: 5},
		"the last is never traced": {traced: 4, seconds: 7},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t)
				r.start()

				r.locked(func() {
					for i := range 5 {
						r.generations = append(r.generations,
							dependency.Generation{Group: fmt.Sprint(i), Table: fmt.Sprint("public.t", i)})
					}
				})

				for i := range test.traced {
					r.advance(time.Second)
					if len(r.ended) > 0 {
						t.Fatalf("got a restart with %d of 5 traces, want none while traces arrive", i)
					}
					r.locked(func() { r.generations[1+i].Trace = shopTrace() })
				}

				r.advance(time.Duration(test.seconds-test.traced)*time.Second + 100*time.Millisecond)
				if len(r.ended) == 0 {
					t.Errorf("got no restart after %d s, want one", test.seconds)
				}
			})
		})
	}
}

func TestTracker_BatchesMessagesOfSeveralStores(t *testing.T) {
	for name, test := range map[string]struct {
		rejected     string
		sent, passes int
	}{
		"Kafka accepts all":      {sent: 40},
		"Kafka rejects one fill": {rejected: "t7", sent: 39, passes: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t)
				r.addGenerations(39)
				r.sendTime, r.rejected = 10*time.Millisecond, test.rejected
				r.start()

				r.change(tableOf(categories), kafkasync.Created, "", "1 0 0 0", "x")
				mark := r.LastQueuedJobID()
				r.advance(time.Millisecond)
				if r.JobsDoneUpTo(mark) {
					t.Error("got a free checkpoint, want it held until the messages are durable")
				}

				r.advance(time.Second)
				sent := slices.Compact(slices.Sorted(slices.Values(r.sent)))
				if !r.JobsDoneUpTo(mark) || len(sent) != test.sent || len(r.passes) != test.passes {
					t.Errorf("got done %t, %d messages and the passes %q, want done, %d and %d",
						r.JobsDoneUpTo(mark), len(sent), r.passes, test.sent, test.passes)
				}
				if test.rejected == "" && r.sends > 2 {
					t.Errorf("got %d publishes, want at most 2", r.sends)
				}
			})
		})
	}
}
