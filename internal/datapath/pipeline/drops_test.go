package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/drop"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/sinktest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const (
	publicItems = "public.items"
	publicLines = "public.order_lines"
)

// dropWorld is a pipeline with the real router and truncater. It plays the source's part in a drop.
type dropWorld struct {
	*sourcetest.Memory

	t       *testing.T
	rules   []route.Rule
	others  []route.PipelineTopics
	kafka   *sinktest.Memory
	cluster *fakeCluster
	run     backgroundRun

	mu     sync.Mutex
	memory source.PipelineState // of the current run
	gaps   []source.Gap
	used   []string // the names that a view has taken
	behind bool
}

func simulateDrops(t *testing.T, rules []route.Rule, scenario func(w *dropWorld)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &dropWorld{
			Memory:  sourcetest.NewMemory(10, nil).WithSchemaPrefix("public"),
			t:       t,
			rules:   append(slices.Clip(rules), route.Rule{Match: "public.*"}),
			kafka:   &sinktest.Memory{},
			cluster: newFakeCluster(noCrash),
		}
		w.start()
		w.Commit(insert(1))
		w.sleep(time.Second)

		scenario(w)
		_, _ = w.run.stop()
	})
}

// start runs a new pipeline, which shares only Raft with the earlier ones.
func (w *dropWorld) start() {
	router, err := route.New("shop", w.rules, route.Encoding{})
	if err != nil {
		w.t.Fatal(err)
	}

	p, err := pipeline.New(pipeline.Config{
		Name:     "shop",
		Source:   w,
		Router:   router,
		OpenSink: func(ctx context.Context) (sink.Sink, error) { return w.kafka.Open(ctx) },
		Topics:   func(context.Context) ([]string, error) { return []string{"order_lines"}, nil },
		Drops: drop.New(drop.Config{
			Router:         router,
			Source:         w,
			Gaps:           w.openGaps,
			OtherPipelines: w.otherPipelines,
			Backfills:      noRebuilds{},
			Logger:         discardLogger(),
		}),
		Logger: discardLogger(),
	})
	if err != nil {
		w.t.Fatal(err)
	}

	w.run.cluster = w.cluster
	w.run.run(w.t, p)
	synctest.Wait()
}

func (w *dropWorld) restart() {
	_, _ = w.run.stop()
	w.start()
}

func (w *dropWorld) Open(ctx context.Context, from source.Position, memory source.PipelineState) (source.Stream, error) {
	w.set(func() { w.memory = memory })
	stream, err := w.Memory.Open(ctx, from, memory)
	return laggingStream{stream, w, time.Now()}, err
}

type laggingStream struct {
	source.Stream

	w      *dropWorld
	opened time.Time
}

func (s laggingStream) Behind() (int64, time.Time) {
	s.w.mu.Lock()
	defer s.w.mu.Unlock()

	if s.w.behind {
		return 1, s.opened
	}
	return 0, time.Now()
}

func (w *dropWorld) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

func (w *dropWorld) NamesInUse(context.Context, []string) (used []string, _ error) {
	w.set(func() { used = w.used })
	return used, nil
}

func (w *dropWorld) openGaps() (gaps []source.Gap) {
	w.set(func() { gaps = w.gaps })
	return gaps
}

func (w *dropWorld) otherPipelines() (others []route.PipelineTopics) {
	w.set(func() { others = w.others })
	return others
}

func (w *dropWorld) sleep(d time.Duration) {
	wait.For(w.t.Context(), d)
	synctest.Wait()
}

func (w *dropWorld) edit(table string, change func(source.Coverage) source.Coverage) {
	covered := w.memory.CapturedTables()
	for i, c := range covered {
		if c.Table == table {
			covered[i] = change(c)
		}
	}

	if err := w.memory.SaveCapturedTables(w.t.Context(), source.PruneDroppedTables(covered, time.Now()), nil); err != nil {
		w.t.Fatal(err)
	}
}

func (w *dropWorld) vanish(table string, state source.DropState) {
	w.edit(table, func(c source.Coverage) source.Coverage {
		return c.WithTableDropped(time.Now(), "1").WithDrop(source.Drop{At: time.Now(), State: state, PrimaryKey: []string{"id"}})
	})
}

func (w *dropWorld) create(table string) {
	w.edit(table, func(source.Coverage) source.Coverage { return source.Coverage{Table: table, ID: "new"} })
}

// add lists new tables.
func (w *dropWorld) add(tables ...string) {
	covered := w.memory.CapturedTables()
	for _, table := range tables {
		covered = append(covered, source.Coverage{Table: table, ID: table})
	}

	if err := w.memory.SaveCapturedTables(w.t.Context(), covered, nil); err != nil {
		w.t.Fatal(err)
	}
}

// approve does what the operator's command does, while the pipeline is stopped.
func (w *dropWorld) approve() {
	_, _ = w.run.stop()
	w.cluster.covered = slicesx.Map(w.cluster.covered, func(c source.Coverage) source.Coverage {
		if c.AwaitsTruncate() {
			return c.WithDropState(source.DropApproved)
		}
		return c
	})
	w.start()
	w.sleep(time.Minute)
}

func (w *dropWorld) truncates() []kafkasync.Message {
	return slicesx.Filter(w.kafka.Records(), func(m kafkasync.Message) bool { return m.Op == kafkasync.Truncated })
}

func (w *dropWorld) expect(truncates int, state source.DropState) {
	w.t.Helper()
	covered := w.memory.CapturedTables()
	entry := covered[slices.IndexFunc(covered, func(c source.Coverage) bool { return c.Table == publicItems })]

	if got := len(w.truncates()); got != truncates || entry.Drop().State != state {
		w.t.Fatalf("got %d truncates and the state %q, want %d and %q", got, entry.Drop().State, truncates, state)
	}
}

func TestDroppedTable_IsTruncatedOnceAfterAnHourDespiteRestarts(t *testing.T) {
	simulateDrops(t, nil, func(w *dropWorld) {
		w.vanish(publicItems, source.DropDue)
		w.sleep(30 * time.Minute)
		w.restart()
		w.sleep(29 * time.Minute)
		w.expect(0, source.DropDue)

		stale := w.memory.CapturedTables()
		w.sleep(2 * time.Minute)
		w.expect(1, source.DropSent)

		m := w.truncates()[0]
		if m.Topic != "items" || m.Table != publicItems || m.Key != nil || string(m.Value) != `{"id":null}` || !m.Dropped ||
			m.Seq <= w.kafka.Records()[0].Seq {
			w.t.Errorf("got %+v, want a truncate of the dropped table, after its row", m)
		}

		// A source writes the whole list, and may have read it before the truncate.
		if err := w.memory.SaveCapturedTables(w.t.Context(), stale, nil); err != nil {
			w.t.Fatal(err)
		}
		w.restart()
		w.sleep(2 * time.Hour)
		w.expect(1, source.DropSent)
	})
}

func TestDroppedTable_GetsNoTruncate(t *testing.T) {
	dropThen := func(then func(w *dropWorld)) func(w *dropWorld) {
		return func(w *dropWorld) {
			w.vanish(publicItems, source.DropDue)
			w.sleep(50 * time.Minute)
			then(w)
		}
	}

	for name, tt := range map[string]struct {
		rules []route.Rule
		act   func(w *dropWorld)
	}{
		"it was renamed":        {act: func(w *dropWorld) { w.vanish(publicItems, source.DropSettled) }},
		"it is restored":        {act: dropThen(func(w *dropWorld) { w.create(publicItems) })},
		"a view takes its name": {act: dropThen(func(w *dropWorld) { w.set(func() { w.used = []string{publicItems} }) })},
		"its topic is deleted":  {act: dropThen(func(w *dropWorld) { w.kafka.DropTopic("items") })},
		"truncate: skip": {
			rules: []route.Rule{{Match: publicItems, Truncate: route.SkipTruncate}},
			act:   dropThen(func(*dropWorld) {}),
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateDrops(t, tt.rules, func(w *dropWorld) {
				tt.act(w)
				w.sleep(2 * time.Hour)
				w.expect(0, source.DropSettled)
			})
		})
	}
}

func TestDroppedTable_WaitsForApprovalIfInDoubt(t *testing.T) {
	dropItems := func(w *dropWorld) { w.vanish(publicItems, source.DropDue) }
	gapOf := func(table string) []source.Gap { return []source.Gap{{Table: table, To: "1"}} }

	for name, tt := range map[string]struct {
		rules []route.Rule
		act   func(w *dropWorld)
		want  source.DropState
	}{
		"a restore drops all tables, and fails after the first": {
			act: func(w *dropWorld) {
				dropItems(w)
				w.vanish(publicLines, source.DropDue)
				w.create(publicLines)
			},
			want: source.DropOfMost,
		},
		"a restore drops all tables, and creates others": {
			act: func(w *dropWorld) {
				w.add("public.a", "public.b", "public.c")
				dropItems(w)
				w.vanish(publicLines, source.DropDue)
				w.create(publicLines)
			},
			want: source.DropOfMost,
		},
		"a second restore fails": {
			act: func(w *dropWorld) {
				for _, table := range []string{publicItems, publicLines} {
					w.vanish(table, source.DropDue)
					w.create(table)
				}
				dropItems(w)
				w.vanish(publicLines, source.DropDue)
				w.create(publicLines)
			},
			want: source.DropOfMost,
		},
		"most tables are gone, which were created after the first start": {
			act: func(w *dropWorld) {
				w.add("public.a")
				w.sleep(time.Hour)
				w.vanish("public.a", source.DropDue)
				dropItems(w)
				w.create("public.a")
			},
			want: source.DropOfMost,
		},
		"the table had a gap": {
			act: func(w *dropWorld) {
				w.set(func() { w.gaps = gapOf(publicItems) })
				dropItems(w)
				w.set(func() { w.gaps = nil })
			},
			want: source.DropAfterGap,
		},
		"another table has a gap": {
			act: func(w *dropWorld) {
				dropItems(w)
				w.set(func() { w.gaps = gapOf(publicLines) })
			},
			want: source.DropDuringGap,
		},
		"it vanished in a failover": {
			act:  func(w *dropWorld) { w.vanish(publicItems, source.DropUnproven) },
			want: source.DropUnproven,
		},
		"the topic has other tables": {
			rules: []route.Rule{{Match: "public.*", Topic: "all"}}, act: dropItems, want: source.DropOtherTables,
		},
		"the rule has tombstones": {
			rules: []route.Rule{{Match: publicItems, Tombstones: true}}, act: dropItems, want: source.DropCompacted,
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateDrops(t, tt.rules, func(w *dropWorld) {
				tt.act(w)
				w.sleep(70 * time.Minute)
				w.expect(0, tt.want)

				w.approve()
				w.expect(1, source.DropSent)
			})
		})
	}
}

// In each round, the work tables outnumber the lasting ones.
func TestDroppedTable_WorkTablesNeedNoApproval(t *testing.T) {
	for name, reusesNames := range map[string]bool{"new names": false, "the same names": true} {
		t.Run(name, func(t *testing.T) {
			simulateDrops(t, nil, func(w *dropWorld) {
				var tables []string
				for round := range 5 {
					if round == 0 || !reusesNames {
						tables = slicesx.Map([]string{"a", "b", "c"}, func(part string) string { return fmt.Sprint("public.import_", part, round) })
						w.add(tables...)
					}
					for _, table := range tables {
						w.create(table)
					}

					w.sleep(20 * time.Minute)
					for _, table := range tables {
						w.vanish(table, source.DropDue)
					}
				}

				w.vanish(publicItems, source.DropDue)
				w.sleep(70 * time.Minute)
				if held := slicesx.Filter(w.memory.CapturedTables(), source.Coverage.AwaitsTruncate); len(held) > 0 {
					t.Fatalf("got %+v, want no truncate held", held)
				}
				w.expect(1, source.DropSent)
			})
		})
	}
}

func TestDroppedTable_IsTruncatedOnceStreamAndRepairsHaveCaughtUp(t *testing.T) {
	simulateDrops(t, nil, func(w *dropWorld) {
		routine := source.Gap{Table: publicLines, To: "1", Kind: source.GapPartition}
		w.set(func() { w.behind, w.gaps = true, []source.Gap{routine} })
		w.sleep(time.Minute)
		w.vanish(publicItems, source.DropDue)
		w.sleep(2 * time.Hour)
		w.expect(0, source.DropDue)

		w.set(func() { w.behind, w.gaps = false, []source.Gap{routine, {Table: publicLines, To: "2"}} })
		w.sleep(time.Minute)
		w.expect(0, source.DropDuringGap)

		w.set(func() { w.gaps = []source.Gap{routine} })
		w.sleep(time.Minute)
		w.expect(1, source.DropSent)
	})
}

func TestDroppedTable_NeverEmptiesAnotherDatabase(t *testing.T) {
	simulateDrops(t, nil, func(w *dropWorld) {
		blog := route.PipelineTopics{Pipeline: "blog", Topics: []route.Topic{{Name: "items", Tables: []string{publicItems}}}}
		w.set(func() { w.others = []route.PipelineTopics{blog} })

		w.vanish(publicItems, source.DropDue)
		w.sleep(2 * time.Hour)
		w.approve()
		w.expect(0, source.DropMixedTopic)
	})
}

func TestDroppedTable_OnCompactedTopicIsReportedAndStopsNothing(t *testing.T) {
	simulateDrops(t, nil, func(w *dropWorld) {
		w.kafka.Before = refuse(sink.RefusedError{Topic: "items", Keyless: true, Err: errors.New("invalid record")})
		w.vanish(publicItems, source.DropDue)
		w.sleep(2 * time.Hour)
		w.expect(0, source.DropCompacted)

		if len(w.run.ended) > 0 {
			w.t.Error("got the run ended, want it to continue")
		}
	})
}

// noRebuilds holds no backfill, so none is saved.
type noRebuilds struct{ backfill.Repository }

func (noRebuilds) View() backfill.View { return backfill.View{} }
