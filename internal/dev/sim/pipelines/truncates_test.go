package pipelines

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// droppingSource lets a test mark tables as dropped, as a source does.
type droppingSource struct {
	database.Source

	memory *atomic.Pointer[source.PipelineState] // of the last run
}

func (d droppingSource) Open(ctx context.Context, from source.Position, memory source.PipelineState) (source.Stream, error) {
	d.memory.Store(&memory)
	return d.Source.Open(ctx, from, memory)
}

func (droppingSource) NamesInUse(context.Context, []string) ([]string, error) { return nil, nil }

// dropAge is how long ago a test's drop has happened. An hour of three nodes takes long to
// simulate.
const dropAge = 57 * time.Minute

// allowDrops must be called before the nodes start.
func allowDrops(s *sim.Cluster) (drop func(tables ...string)) {
	var memory atomic.Pointer[source.PipelineState]
	s.PrepareNode = func(parts *node.Dependencies) {
		open := parts.NewSource
		parts.NewSource = func(c *config.Config, p config.Pipeline, sel source.Selector, skips bool, log *slog.Logger) (database.Source, error) {
			db, err := open(c, p, sel, skips, log)
			return droppingSource{db, &memory}, err
		}
	}

	return func(tables ...string) {
		state := *memory.Load()
		covered := slicesx.Map(state.CapturedTables(), func(c source.Coverage) source.Coverage {
			if slices.Contains(tables, c.Table) {
				return c.WithTableDropped(time.Now().Add(-dropAge), "1").WithDropState(source.DropDue)
			}
			return c
		})
		if err := state.SaveCapturedTables(s.T.Context(), covered, nil); err != nil {
			s.T.Fatal(err)
		}
	}
}

func countMessages(s *sim.Cluster, matches func(kafkasync.Message) bool) int {
	return len(slicesx.Filter(s.Kafka.Records(), matches))
}

func isTruncate(m kafkasync.Message) bool { return m.Op == kafkasync.Truncated }

func TestDroppedTable_IsAnnouncedAndTruncatedByNextLeaderButNotInStores(t *testing.T) {
	tier.Set(t, tier.Simulation)

	var drop func(...string)
	sim.RunStore(t, sim.StoreSetup{Prepare: func(s *sim.StoreCluster) { drop = allowDrops(s.Cluster) }}, func(s *sim.StoreCluster) {
		s.AwaitPublished(time.Minute)
		documents := s.Documents(sim.AllItems)

		drop("public.items")
		s.ExpectText("the note", strings.Join(s.Status().Pipelines[0].Notes, "\n"),
			"dropped table public.items get a truncate at 00:0", "kafkasync table forget shop public.items --yes")

		s.CrashLeader()
		sim.Sleep(time.Minute)
		if got := countMessages(s.Cluster, isTruncate); got != 0 {
			s.T.Fatalf("got %d truncates within the hour, want none", got)
		}

		s.ExpectUnchanged(documents, 3*time.Minute)
		if got, notes := countMessages(s.Cluster, isTruncate), s.Status().Pipelines[0].Notes; got != sim.Partitions || len(notes) > 0 {
			s.T.Errorf("got %d truncates and the notes %q, want one truncate for each partition, and no note", got, notes)
		}
	})
}

func TestDroppedTables_AreAProblemUntilOperatorDecides(t *testing.T) {
	tier.Set(t, tier.Simulation)

	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, "tables: [{match: public.*, delay: 0}]")
		defer s.Shutdown()
		drop := allowDrops(s)
		s.Start("a", "b", "c")
		s.AwaitCluster()
		s.AwaitPublished(time.Minute)

		drop("public.items", "public.order_lines")
		if p := s.Status().Pipelines[0]; len(p.Warnings) > 0 || len(p.Notes) != 1 {
			t.Errorf("got the warnings %+v and the notes %q, want only a note within the hour", p.Warnings, p.Notes)
		}
		sim.Sleep(4 * time.Minute)

		warnings := s.Status().Pipelines[0].Warnings
		if len(warnings) != 1 || countMessages(s, isTruncate) > 0 {
			t.Fatalf("got the warnings %+v and %d truncates, want one warning and no truncate", warnings, countMessages(s, isTruncate))
		}
		s.ExpectText("the warning", warnings[0].Error(), "most tables", "kafkasync deletes")

		withheld := s.Status().WithheldDeletes
		if len(withheld) != 2 {
			t.Fatalf("got the withheld deletes %+v, want those of each table", withheld)
		}
		s.ExpectText("the first entry", withheld[0].What()+withheld[0].Why, "all 1 row of the dropped public.items", "most tables")

		s.Execute("a", "deletes", api.DecideDeletes{Decline: []string{withheld[1].ID}})
		s.Execute("b", "deletes", api.DecideDeletes{Approve: []string{withheld[0].ID}})
		sim.Sleep(time.Minute)

		ofItems := countMessages(s, func(m kafkasync.Message) bool { return isTruncate(m) && m.Topic == "items" })
		if all := countMessages(s, isTruncate); all != sim.Partitions || ofItems != all || len(s.Status().Pipelines[0].Warnings) > 0 {
			t.Errorf("got %d truncates, %d of them for the items, want only those, and no warning", all, ofItems)
		}
		s.ExpectText("a second approval", s.Command("tables/forget", api.ForgetTable{Pipeline: "shop", Table: "public.*", Truncate: true}),
			"has no dropped table")
	})
}

func TestTruncate_ReachesTopicOfTwoDatabasesOnlyIfShared(t *testing.T) {
	for shared, wantsTruncate := range map[string]bool{"false": false, "true": true} {
		t.Run("shared "+shared, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rules := "tables: [{match: public.*, delay: 0, shared: " + shared + "}]"
				s := sim.NewCluster(t, rules+"\n  - name: blog\n    source: {postgres: {url: \"postgres://cdc@db/blog\"}}\n    "+rules)
				defer s.Shutdown()

				blog := sim.NewDatabase()
				s.PrepareNode = func(parts *node.Dependencies) {
					open := parts.NewSource
					parts.NewSource = func(c *config.Config, p config.Pipeline, sel source.Selector, skips bool, log *slog.Logger) (database.Source, error) {
						if p.Name == "blog" {
							return blog, nil
						}
						return open(c, p, sel, skips, log)
					}
				}

				s.Insert(200)
				s.Start("a", "b", "c")
				s.AwaitCluster()
				s.AwaitPublished(time.Minute)

				isSweep := func(m kafkasync.Message) bool { return m.Sweep > 0 && m.Pipeline == "shop" }
				sweeps := countMessages(s, isSweep)
				s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Items}}})
				sim.Sleep(20 * time.Second)

				truncated := countMessages(s, isTruncate) > 0
				swept := countMessages(s, isSweep) > sweeps
				if truncated != wantsTruncate || swept == wantsTruncate || len(s.Status().Gaps) > 0 {
					t.Errorf("got truncated %t, swept %t and the gaps %+v, want truncated %t, or else swept",
						truncated, swept, s.Status().Gaps, wantsTruncate)
				}
			})
		})
	}
}

// An idle pipeline has no checkpoint that would store the offsets of a backfill.
func TestKafkaLoss_OfBackfillIsNoticedIfLeaderDiesToo(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		s.AwaitPublished(time.Minute)
		s.DB.CommitUnlogged(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.ItemRow(2, "an item")}})

		s.Execute("a", "backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items"})
		sim.Sleep(5 * time.Second)

		s.Kill(s.Status().Cluster.Leader)
		s.Kafka.TruncateLog("items", 0)
		s.Kafka.Mu.Lock()
		s.Kafka.Copied = len(s.Kafka.Records())
		s.Kafka.Mu.Unlock()

		s.LastID = 2
		s.AwaitPublished(time.Minute)
	})
}
