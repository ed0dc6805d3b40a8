package health_test

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source"
)

func TestEvaluate_SummarizesClusterHealth(t *testing.T) {
	now := time.Date(2026, 11, 21, 10, 30, 0, 0, time.UTC)
	yesterday := now.Add(-25 * time.Hour)
	earlier := now.Add(-2 * time.Hour)
	soon := 300.0
	shop := api.Pipeline{Name: "shop", State: "streaming", LagBytes: 100, LagSeconds: 0.2, Tables: []string{"public.t"}}
	with := func(change func(*api.Pipeline)) []api.Pipeline {
		p := shop
		change(&p)
		return []api.Pipeline{p}
	}
	well := []api.Pipeline{shop}

	tests := []struct {
		name     string
		status   api.Status
		want     string // the verdict's text, and the detail and fix of the first problem
		problems int
		grave    bool
	}{
		{
			"one pipeline streams",
			api.Status{Pipelines: well},
			"All is well: pipeline shop publishes every change", 0, false,
		},
		{
			"several do",
			api.Status{Pipelines: []api.Pipeline{shop, shop}},
			"All is well: 2 pipelines publish every change", 0, false,
		},
		{
			"a routine gap waits for its turn",
			api.Status{Pipelines: well, Gaps: []api.Gap{{Table: "public.t", Closing: true, Turn: &api.Turn{Since: earlier}}}},
			"All is well: pipeline shop publishes every change", 0, false,
		},
		{
			"it has waited for a day",
			api.Status{Pipelines: well, Gaps: []api.Gap{{Table: "public.t", Closing: true, Turn: &api.Turn{Since: yesterday}}}},
			"New changes are being published, but consumers may hold stale rows of public.t until a routine repair", 0, false,
		},
		{
			"its table has no consumer",
			api.Status{Pipelines: well, Gaps: []api.Gap{{Table: "public.t", Closing: true, Turn: &api.Turn{Since: yesterday, Unread: true}}}},
			"All is well: pipeline shop publishes every change", 0, false,
		},
		{
			"one starts",
			api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "starting", LagSeconds: -1}}},
			"Pipeline shop is starting", 0, false,
		},
		{
			"the gravest is first", api.Status{
				Cluster: api.Cluster{
					Leader: "a",
					Nodes:  []api.Node{{ID: "b", LastError: silentNode()}},
				},
				Pipelines: with(func(p *api.Pipeline) {
					p.State = "stopped"
					p.LastError = lastError("the slot is gone", "changes", "kafkasync recover shop")
				}),
			}, "Pipeline shop has stopped: the slot is gone | kafkasync recover shop", 2, true,
		},
		{
			"pipelines with one cause", api.Status{Pipelines: []api.Pipeline{
				{Name: "a", State: "waiting", LastError: lastError("Kafka is away", "", "start it")},
				{Name: "b", State: "waiting", LagSeconds: 30, LastError: lastError("Kafka is away", "", "start it")},
			}}, "Pipelines a and b are waiting: Kafka is away | start it", 1, true,
		},
		{
			"a wait of seconds", api.Status{Pipelines: with(func(p *api.Pipeline) {
				p.State = "waiting"
				p.LagSeconds = 2
				p.LastError = lastError("Kafka is busy", "", "")
			})}, "Pipeline shop is waiting: Kafka is busy | wait: kafkasync retries automatically\n" +
				"if the problem persists, run 'kafkasync check', which tests the config file and the servers", 1, false,
		},
		{
			"a backlog that shrinks",
			api.Status{Pipelines: with(func(p *api.Pipeline) {
				p.LagSeconds, p.CatchUpSeconds = 7200, &soon
			})},
			"Pipeline shop is 2.0 h behind its database | wait: the pipeline will catch up in about 5.0 min", 1, false,
		},
		{
			"a lagging replica",
			api.Status{Pipelines: with(func(p *api.Pipeline) {
				p.LagSeconds, p.ReplicaLagSeconds = 7201, 7200
			})},
			"Pipeline shop reads from a replica that is 2.0 h behind its primary | " +
				"find out why the replica lags (see SHOW REPLICA STATUS), or point the source URL at the primary",
			1, false,
		},
		{
			"a table without a key", api.Status{Pipelines: with(func(p *api.Pipeline) {
				p.Uncaptured = []api.UncapturedTable{
					api.NewUncapturedTable("public.notes", &kafkasync.Fault{
						What: "public.notes has no primary key", Fix: "ALTER TABLE",
					}),
				}
			})}, "Table public.notes of pipeline shop is not fully published: " +
				"public.notes has no primary key | ALTER TABLE", 1, false,
		},
		{
			"a paused pipeline", api.Status{Pipelines: with(func(p *api.Pipeline) {
				p.State = "waiting"
				p.PausedSince = &now
				p.LastError = pause("paused by an operator since today")
			})}, "Pipeline shop has been paused by an operator since today | resume it", 1, false,
		},
		{
			"several tables that lack the same", api.Status{Pipelines: with(func(p *api.Pipeline) {
				p.Uncaptured = []api.UncapturedTable{
					api.NewUncapturedTable("b", &kafkasync.Fault{What: "no right", Fix: "ADD b; -- as a superuser"}),
					api.NewUncapturedTable("c", &kafkasync.Fault{What: "no right", Fix: "ADD c; -- as a superuser"}),
					api.NewUncapturedTable("a",
						errors.New("it is published, and covered once a transaction has ended")),
				}
			})}, "2 tables of pipeline shop are not fully published: for example: b: no right | ADD b;\n" +
				"ADD c; -- as a superuser", 2, false,
		},
		{
			"many tables that need different statements",
			api.Status{Pipelines: with(func(p *api.Pipeline) {
				p.Uncaptured = []api.UncapturedTable{
					api.NewUncapturedTable("a", &kafkasync.Fault{What: "no right", Fix: "repair a; -- slow"}),
				}
				for range 2 {
					for i := range 21 {
						p.Uncaptured = append(p.Uncaptured,
							api.NewUncapturedTable("b", &kafkasync.Fault{What: "no right", Fix: strconv.Itoa(i)}))
					}
				}
			})},
			"43 tables of pipeline shop are not fully published: for example: a: no right | " +
				"repair a; -- slow\n0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n10\n11\n12\n13\n14\n15\n16\n17\n18\n19\n20",
			1, false,
		},
		{
			"no table at all",
			api.Status{Pipelines: with(func(p *api.Pipeline) { p.Tables = nil })},
			"Pipeline shop publishes nothing: no table matches the pipeline's table rules, " +
				"or the database user lacks the privileges to see the tables | kafkasync check",
			1, false,
		},
		{
			"backfills that lack the same", api.Status{Pipelines: well, Backfills: []api.Backfill{
				{
					ID:        1,
					Pipeline:  "shop",
					Table:     "t",
					State:     "running",
					LastError: lastError("no right to read t", "", "GRANT t;"),
				},
				{
					ID:        2,
					Pipeline:  "shop",
					Table:     "u",
					State:     "running",
					LastError: lastError("no right to read u", "", "GRANT u;"),
				},
			}}, "2 backfills of pipeline shop are waiting: for example, the backfill of t: " +
				"no right to read t | GRANT t;\nGRANT u;", 1, false,
		},
		{
			"a topic that its table has left", api.Status{Pipelines: well, Delays: []api.Delay{
				{Topic: "old", DelayMS: 1000, Waiting: 1, Deserted: true},
				{Topic: "old", DelayMS: 2000, Waiting: 1, Deserted: true},
				{Topic: "new", DelayMS: 1000, Waiting: 1},
				{Topic: "oldest", DelayMS: 1000, Deserted: true},
			}}, "Consumers of topic old get no new messages: the table was renamed, " +
				"dropped or routed to a different topic, or its pipeline was dropped | " +
				"if the table was renamed, " +
				"switch the consumers to the table's new topic, " +
				"or set 'topic: old' in the table's rule\nif the table was dropped, no action is needed", 1, false,
		},
		{
			"the first fill", api.Status{Pipelines: well, Gaps: []api.Gap{
				{Pipeline: "shop", Table: "t", Cause: "a lost slot", Closing: true},
				{Pipeline: "shop", Table: "t", Kind: source.GapInitial, Cause: source.CauseInitialSnapshot, Closing: true},
			}}, "New changes are being published, but the existing rows are still being sent", 0, false,
		},
		{
			"a gap that closes by itself, and rows from before the start", api.Status{Pipelines: well, Gaps: []api.Gap{
				{Pipeline: "shop", Table: "t", Cause: "a lost slot", Closing: true},
				{Pipeline: "shop", Table: "t", Kind: source.GapInitial, Cause: source.CauseInitialSnapshot},
			}}, "New changes are being published, but tables with missed changes are still being resent", 0, false,
		},
		{
			"rows from before the start that nobody asked for", api.Status{Pipelines: well, Gaps: []api.Gap{
				{
					Pipeline: "shop",
					Table:    "t",
					Kind:     source.GapInitial,
					Cause:    source.CauseInitialSnapshot,
					Fix:      "kafkasync backfill start shop --table t",
				},
			}}, "All is well: pipeline shop publishes every change", 0, false,
		},
		{
			"gaps that nobody closes", api.Status{Pipelines: well, Gaps: []api.Gap{
				{Pipeline: "shop", Table: "t", Cause: "a lost slot", Fix: "start t"},
				{Pipeline: "shop", Table: "u", Cause: "a lost slot", Fix: "start u"},
			}}, "Changes to 2 tables of pipeline shop were not published: " +
				"a lost slot (t and u from the beginning to now) | start t\nstart u", 1, false,
		},
		{
			"a backfill that failed, and one that another has replaced",
			api.Status{Pipelines: well, Backfills: []api.Backfill{
				{ID: 1, Pipeline: "shop", Table: "t", State: "failed", LastError: lastError("no", "", ""), Ended: &now},
				{ID: 2, Pipeline: "shop", Table: "t", State: "done", Ended: &now},
				{
					ID:        3,
					Pipeline:  "shop",
					Table:     "u",
					State:     "failed",
					LastError: lastError("old", "", ""),
					Ended:     &yesterday,
				},
				{
					ID: 5, Pipeline: "shop", Table: "w", State: "failed", Why: "touch",
					LastError: lastError("no index", "", ""), Ended: &earlier,
				},
				{
					ID:        4,
					Pipeline:  "shop",
					Table:     "v",
					State:     "failed",
					LastError: lastError("a column is missing", "", ""),
					Ended:     &now,
				},
			}},
			"Backfill 4 of v has failed: a column is missing | to acknowledge the failure: " +
				"kafkasync backfill cancel 4", 1, false,
		},
		{
			"consumers that stand still", api.Status{Pipelines: well, Consumers: []api.Consumer{
				{Group: "restarting", Lag: 5, IdleSeconds: 20},
				{Group: "done", IdleSeconds: 9000},
				{Group: "indexer", Lag: 1200, IdleSeconds: 600},
			}}, "Consumer indexer is not running, and is 1,200 messages behind | start the consumer\n" +
				"if the consumer is no longer needed, delete its consumer group, " +
				"and run: kafkasync consumer forget indexer", 1, false,
		},
		{
			"a consumer whose offsets have expired",
			api.Status{Pipelines: well, ExpiredConsumers: []api.ExpiredConsumer{{Group: "indexer"}}},
			"Consumer indexer is not running, and Kafka no longer has its offsets: " +
				"they expire after offsets.retention.minutes | " +
				"start the consumer, and then resend its rows: kafkasync consumer rebuild indexer\n" +
				"if the consumer is no longer needed: kafkasync consumer forget indexer",
			1, false,
		},
		{
			"and that has returned",
			api.Status{Pipelines: well, ExpiredConsumers: []api.ExpiredConsumer{{Group: "my indexer", Returned: true}}},
			"Consumer my indexer may have missed changes: it has started again after Kafka had lost its offsets: " +
				"they expire after offsets.retention.minutes | resend its rows: " +
				"kafkasync consumer rebuild 'my indexer'\n" +
				"if the consumer needs no resend: kafkasync consumer forget 'my indexer'",
			1, false,
		},
		{
			"a delay that is refused", api.Status{Pipelines: well, Delays: []api.Delay{
				{Topic: "a", DelayMS: 300000, LastError: lastError("no right", "", "allow it")},
				{Topic: "b", DelayMS: 300000},
			}}, "The delay messages of a (due 5m after each change) are blocked: no right | allow it", 1, false,
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := health.Evaluate(diagnosistest.StatusAt(tt.status, now), now)
			text, grave := got.Text, false
			if len(got.Problems) > 0 {
				text = strings.TrimSuffix(text+": "+got.Problems[0].Detail, ": ")
				text = strings.TrimSuffix(text+" | "+got.Problems[0].Fix, " | ")
				grave = got.Problems[0].Grave
			}

			if text != tt.want || len(got.Problems) != tt.problems || grave != tt.grave {
				t.Errorf("got %q, %d problems, grave %t; want %q, %d, %t",
					text, len(got.Problems), grave, tt.want, tt.problems, tt.grave)
			}
		})
	}
}

func lastError(what, risk, fix string) api.LastError {
	return api.LastErrorOf(&kafkasync.Fault{What: what, Risk: risk, Fix: fix})
}

func TestEvaluate_ReportsRejectedSchemaWhilePipelineIsStillStreaming(t *testing.T) {
	refused := kafkasync.Fault{
		What: "subject products-value does not take the schema", Fix: "give the rule another topic",
	}
	status := api.Status{
		Pipelines: []api.Pipeline{{
			Name:           "shop",
			State:          "streaming",
			Tables:         []string{"public.products"},
			RefusedSchemas: []kafkasync.Fault{refused},
		}},
	}
	got := health.Evaluate(diagnosistest.Status(status), time.Now()).Problems
	if len(got) != 1 || got[0].Detail != refused.What || got[0].Fix != refused.Fix {
		t.Errorf("got %+v, want the refusal with its fix", got)
	}
}

func TestStoreProblems_WarnsOfMoreStoresThanBenchmarked(t *testing.T) {
	for stores, want := range map[int]int{api.MaxBenchmarkedStores: 0, api.MaxBenchmarkedStores + 1: 1} {
		all := slices.Repeat([]api.Store{{Name: "search", State: api.StoreFollowing}}, stores)
		if got := health.StoreProblems(diagnosistest.Status(api.Status{Stores: all})); len(got) != want {
			t.Errorf("got %+v for %d stores, want %d problems", got, stores, want)
		}
	}
}

func TestEvaluate_HeadsFailedFirstStartWithItsCause(t *testing.T) {
	store := api.Store{Name: "items", Pipeline: "shop"}
	store.SetConditions(condition.Of("", &kafkasync.Fault{What: "the login has failed", Fix: "correct the URL"}))

	v := health.Evaluate(diagnosistest.Status(api.Status{
		Pipelines: []api.Pipeline{{Name: "shop", State: "starting", LagSeconds: 90}},
		Stores:    []api.Store{store},
	}), time.Now())

	if len(v.Problems) != 2 || v.Text != "Store items is waiting: the login has failed" ||
		v.Problems[1].What != "Pipeline shop has not started yet" {
		t.Errorf("got %+v, want the failed login, and then a pipeline that has not started", v)
	}
}

func silentNode() api.LastError {
	return api.LastErrorOf(&kafkasync.Fault{Kind: faultkind.NodeSilent, What: "it does not respond", Fix: "start it"})
}

func pause(what string) api.LastError {
	return api.LastErrorOf(&kafkasync.Fault{Kind: faultkind.Paused, What: what, Fix: "resume it"})
}
