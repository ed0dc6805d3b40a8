package node_test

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

// dropAge is how long ago a test's drop has happened. An hour of three nodes takes long to simulate.
const dropAge = 57 * time.Minute

// allowDrops must be called before the nodes start.
func (s *simCluster) allowDrops() (drop func(tables ...string)) {
	var memory atomic.Pointer[source.PipelineState]
	s.prepareNode = func(parts *node.Dependencies) {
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
		if err := state.SaveCapturedTables(s.t.Context(), covered, nil); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *simCluster) countMessages(matches func(kafkasync.Message) bool) int {
	return len(slicesx.Filter(s.kafka.Records(), matches))
}

func isTruncate(m kafkasync.Message) bool { return m.Op == kafkasync.Truncated }

func TestDroppedTable_IsAnnouncedAndTruncatedByNextLeaderButNotInStores(t *testing.T) {
	tier.Set(t, tier.Simulation)

	var drop func(...string)
	simulateStore(t, storeSetup{prepare: func(s *simStoreCluster) { drop = s.allowDrops() }}, func(s *simStoreCluster) {
		s.awaitPublished(time.Minute)
		documents := s.documents(allItems)

		drop("public.items")
		s.expectText("the note", strings.Join(s.status().Pipelines[0].Notes, "\n"),
			"dropped table public.items get a truncate at 00:0", "kafkasync table forget shop public.items --yes")

		s.crashLeader()
		sleep(time.Minute)
		if got := s.countMessages(isTruncate); got != 0 {
			s.t.Fatalf("got %d truncates within the hour, want none", got)
		}

		s.expectUnchanged(documents, 3*time.Minute)
		if got, notes := s.countMessages(isTruncate), s.status().Pipelines[0].Notes; got != simPartitions || len(notes) > 0 {
			s.t.Errorf("got %d truncates and the notes %q, want one truncate for each partition, and no note", got, notes)
		}
	})
}

func TestDroppedTables_AreAProblemUntilOperatorDecides(t *testing.T) {
	tier.Set(t, tier.Simulation)

	synctest.Test(t, func(t *testing.T) {
		s := newSimCluster(t, "tables: [{match: public.*, delay: 0}]")
		defer s.close()
		drop := s.allowDrops()
		s.start("a", "b", "c")
		s.awaitCluster()
		s.awaitPublished(time.Minute)

		drop("public.items", "public.order_lines")
		if p := s.status().Pipelines[0]; len(p.Warnings) > 0 || len(p.Notes) != 1 {
			t.Errorf("got the warnings %+v and the notes %q, want only a note within the hour", p.Warnings, p.Notes)
		}
		sleep(4 * time.Minute)

		warnings := s.status().Pipelines[0].Warnings
		if len(warnings) != 1 || s.countMessages(isTruncate) > 0 {
			t.Fatalf("got the warnings %+v and %d truncates, want one warning and no truncate", warnings, s.countMessages(isTruncate))
		}
		s.expectText("the warning", warnings[0].Error(), "most tables", "kafkasync table forget shop 'public.*' --truncate")

		s.execute("a", "tables/forget", api.ForgetTable{Pipeline: "shop", Table: "public.order_lines"})
		s.execute("b", "tables/forget", api.ForgetTable{Pipeline: "shop", Table: "public.*", Truncate: true})
		sleep(time.Minute)

		ofItems := s.countMessages(func(m kafkasync.Message) bool { return isTruncate(m) && m.Topic == "items" })
		if all := s.countMessages(isTruncate); all != simPartitions || ofItems != all || len(s.status().Pipelines[0].Warnings) > 0 {
			t.Errorf("got %d truncates, %d of them for the items, want only those, and no warning", all, ofItems)
		}
		s.expectText("a second approval", s.command("tables/forget", api.ForgetTable{Pipeline: "shop", Table: "public.*", Truncate: true}),
			"has no dropped table")
	})
}

func TestTruncate_ReachesTopicOfTwoDatabasesOnlyIfShared(t *testing.T) {
	for shared, wantsTruncate := range map[string]bool{"false": false, "true": true} {
		t.Run("shared "+shared, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rules := "tables: [{match: public.*, delay: 0, shared: " + shared + "}]"
				s := newSimCluster(t, rules+"\n  - name: blog\n    source: {postgres: {url: \"postgres://cdc@db/blog\"}}\n    "+rules)
				defer s.close()

				blog := newSimDatabase()
				s.prepareNode = func(parts *node.Dependencies) {
					open := parts.NewSource
					parts.NewSource = func(c *config.Config, p config.Pipeline, sel source.Selector, skips bool, log *slog.Logger) (database.Source, error) {
						if p.Name == "blog" {
							return blog, nil
						}
						return open(c, p, sel, skips, log)
					}
				}

				s.insert(200)
				s.start("a", "b", "c")
				s.awaitCluster()
				s.awaitPublished(time.Minute)

				isSweep := func(m kafkasync.Message) bool { return m.Sweep > 0 && m.Pipeline == "shop" }
				sweeps := s.countMessages(isSweep)
				s.db.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Items}}})
				sleep(20 * time.Second)

				truncated := s.countMessages(isTruncate) > 0
				swept := s.countMessages(isSweep) > sweeps
				if truncated != wantsTruncate || swept == wantsTruncate || len(s.status().Gaps) > 0 {
					t.Errorf("got truncated %t, swept %t and the gaps %+v, want truncated %t, or else swept",
						truncated, swept, s.status().Gaps, wantsTruncate)
				}
			})
		})
	}
}

// An idle pipeline has no checkpoint that would store the offsets of a backfill.
func TestKafkaLoss_OfBackfillIsNoticedIfLeaderDiesToo(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.awaitPublished(time.Minute)
		s.db.commitUnlogged(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.ItemRow(2, "an item")}})

		s.execute("a", "backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items"})
		sleep(5 * time.Second)

		s.kill(s.status().Cluster.Leader)
		s.kafka.TruncateLog("items", 0)
		s.kafka.mu.Lock()
		s.kafka.copied = len(s.kafka.Records())
		s.kafka.mu.Unlock()

		s.lastID = 2
		s.awaitPublished(time.Minute)
	})
}
