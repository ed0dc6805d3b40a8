package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// editItems replaces the entry of the table items, as a source would.
func (f *topicLossFixture) editItems(entry source.Coverage) {
	f.cluster.mu.Lock()
	defer f.cluster.mu.Unlock()

	entry.Table = sourcetest.Items
	others := slices.DeleteFunc(slices.Clone(f.cluster.covered), func(c source.Coverage) bool { return c.Table == entry.Table })
	f.cluster.covered = append(others, entry)
}

// dropItems drops the table items after a change, and waits for the checks of the topics.
func (f *topicLossFixture) dropItems(t *testing.T) {
	t.Helper()
	f.write(t, 3)
	f.editItems(source.Coverage{}.WithTableDropped(time.Now(), "1"))
	f.wait(t, 3*time.Minute)
}

func TestDroppedTable_ItsTopicIsForgottenAndMayBeDeleted(t *testing.T) {
	for name, carries := range map[string]func([]string) map[string][]string{
		"a wildcard":           carried,
		"a rule that names it": func(tables []string) map[string][]string { return carried(append(tables, sourcetest.Items)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTopicLossFixture(&crash{mode: killing, at: "nowhere"})
			w.carried = carries

			err := w.run(t, func() {
				w.dropItems(t)
				w.kafka.DropTopic(sourcetest.Items)
				w.wait(t, 3*time.Minute)
			})

			if !errors.Is(err, errDone) || len(w.lossGaps()) > 0 {
				t.Errorf("%s: got %v and the gaps %+v, want an undisturbed run", name, err, w.lossGaps())
			}
			if got := fmt.Sprint(w.cluster.topics, w.cluster.routes); strings.Contains(got, sourcetest.Items) {
				t.Errorf("%s: got %q in Raft, want nothing about the dropped table", name, got)
			}
		})
	}
}

func TestDroppedTable_ItsTopicIsWatchedAgainWhenItReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTopicLossFixture(&crash{mode: killing, at: "nowhere"})

		_ = w.run(t, func() {
			w.dropItems(t)
			w.editItems(source.Coverage{ID: "new"})
			w.write(t, 1)
			w.kafka.TruncateLog(sourcetest.Items, 0)
			w.wait(t, 2*time.Minute)
		})

		if gaps := w.lossGaps(); len(gaps) != 1 {
			t.Errorf("got the gaps %+v, want one for the lost message", gaps)
		}
	})
}

func TestDroppedTable_ReturnsToDeletedTopicWithoutFailure(t *testing.T) {
	for _, rows := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			w := newTopicLossFixture(&crash{mode: killing, at: "nowhere"})

			err := w.run(t, func() {
				w.dropItems(t)
				w.kafka.DropTopic(sourcetest.Items)
				w.editItems(source.Coverage{ID: "new"})
				w.write(t, rows)
				w.wait(t, 2*time.Minute)
			})
			_ = w.run(t, func() {})

			if !errors.Is(err, source.ErrRestart) || len(w.lossGaps()) > 0 {
				t.Errorf("%d rows: got %v and the gaps %+v, want only a new run", rows, err, w.lossGaps())
			}
			if got := len(w.kafka.Records()); got != rows {
				t.Errorf("got %d messages, want %d", got, rows)
			}
		})
	}
}

func TestDroppedTable_ItsEntryExpiresWithoutFurtherDDL(t *testing.T) {
	simulateDrops(t, nil, func(w *dropWorld) {
		const week = 7 * 24 * time.Hour
		w.edit(publicItems, func(c source.Coverage) source.Coverage {
			return c.WithTableDropped(time.Now().Add(time.Minute-week), "1")
		})

		w.set(func() { w.behind = true })
		w.sleep(5 * time.Minute)
		if got := w.memory.CapturedTables(); len(got) != 2 {
			t.Errorf("got %+v while the pipeline is behind, want both entries", got)
		}

		w.set(func() { w.behind = false })
		w.sleep(2 * time.Minute)
		if got := source.TablesOf(w.memory.CapturedTables()); !slices.Equal(got, []string{publicLines}) {
			t.Errorf("got %q, want only the table that exists", got)
		}
	})
}

func TestStatus_ForgetsCountersOnceTheyStandStill(t *testing.T) {
	simulateDrops(t, nil, func(w *dropWorld) {
		status := w.run.p.Status()
		countersAfterForgetting := func(tables, topics map[string]bool) int {
			status.ForgetCountersExcept(tables, topics)
			now := status.Snapshot(time.Now())
			status.AddCounters(&now)
			return len(now.Changes) + len(now.Published)
		}

		var got []int
		for range 2 {
			got = append(got, countersAfterForgetting(map[string]bool{publicItems: true}, map[string]bool{"items": true}))
		}
		got = append(got, countersAfterForgetting(nil, nil))

		w.Commit(insert(2))
		w.sleep(time.Second)
		got = append(got, countersAfterForgetting(nil, nil), countersAfterForgetting(nil, nil))

		if want := []int{2, 2, 2, 2, 0}; !slices.Equal(got, want) {
			t.Errorf("got %v counters, want %v", got, want)
		}
	})
}

func TestRun_IsRenewedAfterManyTablesHaveGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tables = 1000

		var tenants []string
		var tx sourcetest.Tx
		for i := range tables {
			tenants = append(tenants, fmt.Sprint("t", i))
			row := sourcetest.ItemRow(1, "an item")
			row.Table = source.FullName(tenants[i], sourcetest.Items)
			tx = append(tx, sourcetest.Step{Kind: sourcetest.Insert, Row: row})
		}

		w := &dropWorld{Memory: sourcetest.NewMemory(tables, nil).WithTenants(tenants...), t: t}
		w.run.cluster = newFakeCluster(noCrash)
		w.run.run(t, newPipeline(t, w, sinkFunc(accept).open))
		synctest.Wait()

		w.Commit(tx)
		w.sleep(time.Second)
		if err := w.memory.SaveCapturedTables(t.Context(), nil, nil); err != nil {
			t.Fatal(err)
		}
		w.run.p.Status().ForgetCountersExcept(nil, nil)
		w.run.p.Status().ForgetCountersExcept(nil, nil)
		w.sleep(2 * time.Minute)

		if _, err := w.run.stop(); !errors.Is(err, source.ErrRestart) {
			t.Errorf("got %v, want a request for a new run", err)
		}
	})
}

func TestDelayedTopicGate_TopicIsRegisteredAgainBeforeItsNextMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &backgroundRun{db: sourcetest.NewMemory(1, nil), cluster: newFakeCluster(noCrash)}
		published := map[bool]int{} // by whether the topic was registered
		publish := sinkFunc(func(_ context.Context, msgs []kafkasync.Message) error {
			published[r.cluster.knows(&msgs[0])]++
			return nil
		})

		gate := &pipeline.DelayedTopicGate{}
		p, err := pipeline.New(pipeline.Config{
			Name: "shop", Source: r.db, OpenSink: publish.open, Router: router{}, DelayedTopics: gate, Logger: discardLogger(),
		})
		if err != nil {
			t.Fatal(err)
		}
		r.run(t, p)
		synctest.Wait()

		r.db.Commit(insert(1))
		synctest.Wait()

		release := func(since time.Time) (released bool) {
			released, _ = gate.ReleaseIfUnusedSince(kafkasync.Pair{Topic: sourcetest.Items, Delay: time.Minute}, since, func() error {
				r.db.Commit(insert(2)) // while Raft is about to unregister the topic
				synctest.Wait()

				r.cluster.mu.Lock()
				defer r.cluster.mu.Unlock()
				r.cluster.pairs = nil
				return nil
			})
			return released
		}
		if release(time.Now().Add(-time.Second)) || !release(time.Now()) {
			t.Error("got the wrong release, want one only if the topic has been unused")
		}

		synctest.Wait()
		_, _ = r.stop()
		if !maps.Equal(published, map[bool]int{true: 2}) || len(r.cluster.pairs) != 1 {
			t.Errorf("got the messages %v and the pairs %+v, want two messages of a topic that stays registered", published, r.cluster.pairs)
		}
	})
}
