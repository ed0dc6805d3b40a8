package pipeline_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/sinktest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// topicLossFixture is a cluster, a database, and a Kafka that can lose acknowledged messages.
type topicLossFixture struct {
	db      *sourcetest.Memory
	kafka   *sinktest.Memory
	cluster *fakeCluster
	crash   *crash
	carried func([]string) map[string][]string
	stores  pipeline.Dependents
	written int64
	stalls  int // how many calls of FetchTopics still time out

	onlyForStores func(table string) bool
}

type stallingSink struct {
	sink.Sink
	stalls *int
}

func (s stallingSink) FetchTopics(ctx context.Context, names []string) ([]sink.Topic, error) {
	if *s.stalls > 0 {
		*s.stalls--
		<-ctx.Done()
	}
	return s.Sink.FetchTopics(ctx, names)
}

func newTopicLossFixture(c *crash) *topicLossFixture {
	return &topicLossFixture{
		db: sourcetest.NewMemory(10, nil), kafka: &sinktest.Memory{Partitions: 2},
		cluster: newFakeCluster(c.point), crash: c, carried: carried,
	}
}

// run runs the pipeline until during has returned, or until it fails, and returns its error.
func (f *topicLossFixture) run(t *testing.T, during func()) error {
	t.Helper()
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	f.crash.begin(cancel)
	f.db.Disconnect()

	p, err := pipeline.New(pipeline.Config{
		Name: "shop", Source: f.db, Router: router{}, Carried: f.carried, Dependents: f.stores, Logger: discardLogger(),
		OnlyForStores: f.onlyForStores,
		Topics: func(context.Context) ([]string, error) {
			return slices.Sorted(maps.Keys(f.carried([]string{sourcetest.Items, sourcetest.Lines}))), nil
		},
		OpenSink: func(ctx context.Context) (sink.Sink, error) {
			out, err := f.kafka.Open(ctx)
			return stallingSink{out, &f.stalls}, err
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx, f.cluster.grant()) }()
	f.wait(t, 5*time.Second) // it has checked its topics
	during()
	synctest.Wait()

	select {
	case err := <-ended:
		return err
	default:
		cancel(errDone)
		return <-ended
	}
}

// write commits n items and waits until they are published, or the run has failed.
func (f *topicLossFixture) write(t *testing.T, n int) {
	t.Helper()
	for range n {
		f.written++
		f.db.Commit(insert(f.written))
	}
	if err := after(t.Context(), time.Second); err != nil {
		t.Fatal(err)
	}
}

// lossGaps returns the gaps caused by losses in Kafka.
func (f *topicLossFixture) lossGaps() (gaps []source.Gap) {
	for _, g := range f.cluster.gaps {
		if g.Kind != source.GapInitial {
			gaps = append(gaps, g)
		}
	}
	return gaps
}

func TestTopicMonitor_RecordsMissedChangesIfKafkaLostMessages(t *testing.T) {
	const items = sourcetest.Items
	for name, tt := range map[string]struct {
		betweenRuns     func(w *topicLossFixture, t *testing.T)
		duringSecondRun func(w *topicLossFixture, t *testing.T)
		to              string
	}{
		"a topic is recreated between two runs": {
			betweenRuns: func(w *topicLossFixture, _ *testing.T) { w.kafka.DropTopic(items) }, to: "items-2",
		},
		"while nobody writes": {
			duringSecondRun: func(w *topicLossFixture, t *testing.T) {
				w.kafka.DropTopic(items)
				w.wait(t, 2*time.Minute)
			},
			to: "items-2",
		},
		"while rows are published": {
			duringSecondRun: func(w *topicLossFixture, t *testing.T) {
				w.kafka.DropTopic(items)
				w.write(t, 1)
			},
			to: "items-2",
		},
		"a log is cut back between two runs": {
			betweenRuns: func(w *topicLossFixture, _ *testing.T) { w.kafka.TruncateLog(items, 3) }, to: "0@3/",
		},
		"a log is cut back while nobody writes": {
			duringSecondRun: func(w *topicLossFixture, t *testing.T) {
				w.kafka.TruncateLog(items, 3)
				w.wait(t, 2*time.Minute)
			},
			to: "0@3/",
		},
		"a log is cut back and grows again at once": {
			duringSecondRun: func(w *topicLossFixture, t *testing.T) {
				w.kafka.TruncateLog(items, 3)
				w.write(t, 100)
			},
			to: "0@",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTopicLossFixture(&crash{})
				runs := []func(){func() {
					w.write(t, 20)
				}, func() {}, func() { w.write(t, 1) }, func() { w.write(t, 1) }}
				if tt.duringSecondRun != nil {
					runs[1] = func() { tt.duringSecondRun(w, t) }
				}

				for i, during := range runs {
					if i == 1 && tt.betweenRuns != nil {
						tt.betweenRuns(w, t)
					}
					// The run may have ended by itself, and the next one continues.
					_ = w.run(t, during)
				}

				gaps := w.lossGaps()
				if len(gaps) != 1 || gaps[0].Table != items || gaps[0].From != "" ||
					!strings.HasPrefix(string(gaps[0].To), tt.to) {
					t.Errorf("got %+v, want one gap of %s up to %s", gaps, items, tt.to)
				}
			})
		})
	}
}

func TestTopicMonitor_RetriesFirstCheckSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTopicLossFixture(&crash{})
		w.stalls = 2

		var stored []sink.Topic
		_ = w.run(t, func() {
			w.write(t, 1)
			w.wait(t, 10*time.Second)
			synctest.Wait()
			stored = w.cluster.topics
		})

		w.cluster.topics = stored // as after a crash, which saves no offsets
		w.kafka.DropTopic(sourcetest.Items)
		w.stalls = 1
		_ = w.run(t, func() {})
		if len(w.lossGaps()) != 1 {
			t.Errorf("got %+v, want one gap of the topic that was recreated", w.lossGaps())
		}
	})
}

func (f *topicLossFixture) wait(t *testing.T, d time.Duration) {
	t.Helper()
	if err := after(t.Context(), d); err != nil {
		t.Fatal(err)
	}
}

func TestTopicMonitor_RecordsNoMissedChangesIfTopicIsIntact(t *testing.T) {
	for name, between := range map[string]func(w *topicLossFixture, run int){
		"restarts": func(*topicLossFixture, int) {},
		"a node that has stored nothing": func(w *topicLossFixture, run int) {
			if run == 50 {
				w.cluster.topics = nil
				w.kafka.DropTopic(sourcetest.Items)
			}
		},
		"brokers that tell no ids": func(w *topicLossFixture, run int) { w.kafka.Anonymous = run%10 < 5 },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTopicLossFixture(&crash{})

				for run := range 100 {
					between(w, run)
					if err := w.run(t, func() { w.write(t, run%3) }); !errors.Is(err, errDone) {
						t.Fatalf("run %d: %v", run, err)
					}
				}

				if gaps := w.lossGaps(); len(gaps) > 0 {
					t.Errorf("got %+v, want no gap", gaps)
				}
			})
		})
	}
}

func TestTopicMonitor_RecordsMissedChangesIfTableGetsAnotherTopic(t *testing.T) {
	const items, lines = sourcetest.Items, sourcetest.Lines
	both := map[string][]string{items: {items}, lines: {lines}}
	onlyLines := map[string][]string{lines: {lines}}

	for name, tt := range map[string]struct {
		before, after map[string][]string
		gap           bool
	}{
		"a new topic":               {both, map[string][]string{"new": {items}, lines: {lines}}, true},
		"the topic of another one":  {both, map[string][]string{lines: {items, lines}}, true},
		"it was not published":      {onlyLines, both, true},
		"it is published no longer": {both, onlyLines, false},
	} {
		for _, point := range []string{
			"nowhere", "Cover, before", "Cover, after", "KeepTopics, before", "KeepTopics, after", "KeepRoutes, before", "KeepRoutes, after",
		} {
			t.Run(name+"/"+point, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := &crash{mode: killing, at: "later"}
					w := newTopicLossFixture(c)
					w.carried = func([]string) map[string][]string { return tt.before }
					_ = w.run(t, func() {})

					w.carried = func([]string) map[string][]string { return tt.after }
					c.mu.Lock()
					c.at, c.n, c.nth = point, 0, 1
					c.mu.Unlock()
					for range 2 {
						_ = w.run(t, func() {})
					}

					gaps := slices.Compact(w.lossGaps())
					if tt.gap != (len(gaps) == 1 && gaps[0].Table == items && gaps[0].To != "") || !tt.gap &&
						len(gaps) > 0 {
						t.Errorf("got %+v, want a gap of %s: %t", gaps, items, tt.gap)
					}

					w.cluster.gaps = nil // a backfill has closed it
					_ = w.run(t, func() {})
					if len(w.lossGaps()) > 0 {
						t.Errorf("got %+v again, want no gap", w.lossGaps())
					}
				})
			})
		}
	}
}

// A store for a table that other stores only join gives that table a topic. The other stores have
// missed nothing, and need no pass.
func TestTopicMonitor_GivingTableATopicTriggersOnlyABackfill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTopicLossFixture(&crash{mode: killing, at: "nowhere"})
		w.stores = &slowLookups{} // it takes every gap that it is told of
		w.carried = func([]string) map[string][]string {
			return map[string][]string{sourcetest.Lines: {sourcetest.Lines}}
		}
		_ = w.run(t, func() {})

		w.carried = carried
		_ = w.run(t, func() {})

		if gaps := w.lossGaps(); len(gaps) != 1 || gaps[0].Table != sourcetest.Items {
			t.Errorf("got %+v, want the gap of the new topic stored", gaps)
		}
	})
}

func TestTopicMonitor_RecordsNoGapForTopicThatOnlyANewStoreReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTopicLossFixture(&crash{mode: killing, at: "nowhere"})
		w.carried = func([]string) map[string][]string {
			return map[string][]string{sourcetest.Lines: {sourcetest.Lines}}
		}
		_ = w.run(t, func() {})

		w.carried = carried
		w.onlyForStores = func(table string) bool { return table == sourcetest.Items }
		_ = w.run(t, func() {})

		if gaps := w.lossGaps(); len(gaps) > 0 {
			t.Errorf("got %+v, want no gap, because the store loads all rows anyway", gaps)
		}
	})
}

// The run that detects a loss is crashed at each of its calls to the cluster.
func TestTopicMonitor_DetectsRecreatedTopicDespitePipelineCrash(t *testing.T) {
	for _, m := range []crashMode{failing, ending, killing} {
		for _, point := range []string{
			"nowhere", "Cover, before", "Cover, after", "KeepTopics, before", "KeepTopics, after",
		} {
			synctest.Test(t, func(t *testing.T) {
				c := &crash{mode: m, at: "later"}
				w := newTopicLossFixture(c)
				_ = w.run(t, func() { w.write(t, 10) })

				w.kafka.DropTopic(sourcetest.Items)
				c.mu.Lock()
				c.at, c.n, c.nth = point, 0, 1
				c.mu.Unlock()
				for range 3 {
					_ = w.run(t, func() { w.write(t, 1) })
				}

				hidden := !slices.ContainsFunc(w.lossGaps(), func(g source.Gap) bool {
					return g.Table == sourcetest.Items && g.To == "items-2"
				})
				if hidden || c.hit != (point != "nowhere") {
					t.Errorf("%s at %q (hit: %t): got the gaps %+v, want one of the topic that was recreated",
						m, point, c.hit, w.lossGaps())
				}
			})
		}
	}
}
