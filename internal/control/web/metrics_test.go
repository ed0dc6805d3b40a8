package web_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/histogram"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

func scrape(t *testing.T, m *web.Metrics) answer {
	t.Helper()
	// refuses metrics that differ from their description
	registry := prometheus.NewPedanticRegistry()
	if err := registry.Register(m); err != nil {
		t.Fatalf("registering: %v", err)
	}
	return request(t, http.MethodGet, startServer(t, web.Config{}, &reporter{}, registry)+"/metrics", "")
}

func noPipelineMetrics() map[string]api.PipelineMetrics { return nil }

func noDelays() []api.DelayMetrics { return nil }

func TestMetrics_MatchGoldenFile(t *testing.T) {
	snapshots := []pipeline.Snapshot{
		{
			Name: "shop", State: pipeline.Streaming, LagBytes: 4096, LagSeconds: 0.25,
			Changes: map[pipeline.TableOp]uint64{
				{Table: "public.products", Op: kafkasync.Updated}: 12,
				{Table: "public.products", Op: kafkasync.Deleted}: 1,
			},
			Published: map[string]uint64{"products": 13},
			Restarts:  map[string]uint64{"source": 2},
			PublishSeconds: histogram.Histogram{
				Bounds: []float64{0.01, 0.1}, Counts: []uint64{3, 2, 1}, Sum: 0.75, Count: 6,
			},
			CommitToPublishSeconds: histogram.Histogram{
				Bounds: []float64{1}, Counts: []uint64{13, 0}, Sum: 1.5, Count: 13,
			},
		},
		{
			// its stream is not open
			Name: "billing", State: pipeline.Stopped, LagBytes: -1, LagSeconds: 3600,
			PublishSeconds:         histogram.Histogram{Bounds: []float64{1}, Counts: []uint64{0, 0}},
			CommitToPublishSeconds: histogram.Histogram{Bounds: []float64{1}, Counts: []uint64{0, 0}},
		},
	}

	delays := []api.DelayMetrics{
		{
			Topic: "products", Delay: 5 * time.Minute, Resent: 40, Collapsed: 3, Lost: 2, Waiting: 12,
			Late: histogram.Histogram{Bounds: []float64{1, 60}, Counts: []uint64{38, 1, 1}, Sum: 99.5, Count: 40},
		},
		// One topic with two delays. For this delay, the number of pending messages is not known
		// yet.
		{Topic: "products", Delay: 1500 * time.Millisecond, Waiting: -1, Late: histogram.New(1)},
	}

	m := web.NewMetrics(func() bool { return true }, func() []pipeline.Snapshot { return snapshots },
		func() map[string]api.PipelineMetrics {
			return map[string]api.PipelineMetrics{"billing": {Paused: true}, "store": {Removed: true}, "shop": {
				GapsOpen: 2, RetainedBytes: 1 << 30, UnlimitedWAL: true, Backfills: api.BackfillCounts{Running: 3, Waiting: 1, Paused: 2},
				Cascades: &api.Cascades{Followed: 40, Missed: 1, RowsRead: 400, Views: 2, OldestViewSeconds: 1.5},
			}}
		}, func() []api.DelayMetrics { return delays })
	m.DroppedLogLines = func() uint64 { return 12 }
	m.ExpiredConsumers = func() []api.ExpiredConsumer {
		return []api.ExpiredConsumer{{Group: "indexer"}, {Group: "cache", Rebuilding: true}}
	}
	m.Consumers = func() []api.Consumer {
		return []api.Consumer{
			{Group: "indexer", LagSeconds: new(90.0), DeadLetters: []api.DeadLetters{{Open: 2}}},
			{Group: "cache"},
			{Group: "\xff", LagSeconds: new(0.0)},
		}
	}
	m.WorkingMembers = func() map[string]bool { return map[string]bool{"a": true, "b": false} }
	m.ObserveRaftCommit(250 * time.Millisecond)
	m.ObserveRaftCommit(500 * time.Millisecond)

	got := scrape(t, m)
	if got.code != http.StatusOK {
		t.Fatalf("got %d %s, want 200", got.code, got.body)
	}
	checkGolden(t, "metrics.txt", got.body)
}

func TestMetrics_IncludePipelineBeforeFirstRun(t *testing.T) {
	fresh := []pipeline.Snapshot{pipeline.NewStatus("shop").Snapshot(time.Now())}
	got := scrape(t, web.NewMetrics(func() bool { return true },
		func() []pipeline.Snapshot { return fresh }, noPipelineMetrics, noDelays))
	if got.code != http.StatusOK ||
		!strings.Contains(got.body, "\nkafkasync_pipeline_streaming{pipeline=\"shop\"} 0\n") ||
		strings.Contains(got.body, "\nkafkasync_pipeline_lag") {
		t.Errorf("got %d %s, want 200 and a pipeline that does not stream, without a lag", got.code, got.body)
	}
}

func TestMetrics_LeaderGaugeIsZeroOnFollower(t *testing.T) {
	got := scrape(t, web.NewMetrics(func() bool { return false },
		func() []pipeline.Snapshot { return nil }, noPipelineMetrics, noDelays))
	if got.code != http.StatusOK || !strings.Contains(got.body, "\nkafkasync_leader 0\n") {
		t.Errorf("got %d %s, want kafkasync_leader 0", got.code, got.body)
	}
	if strings.Contains(got.body, "kafkasync_pipeline_") {
		t.Errorf("got %s, want nothing about pipelines that run elsewhere", got.body)
	}
}

func TestMetrics_ScrapeFailsOnInvalidMetric(t *testing.T) {
	status := pipeline.NewStatus("shop").Snapshot(time.Now())
	tests := []struct {
		name   string
		change func(*pipeline.Snapshot)
	}{
		{"a label that is not UTF-8", func(s *pipeline.Snapshot) { s.Published = map[string]uint64{"\xff": 1} }},
		{
			"a histogram without a count for each bound",
			func(s *pipeline.Snapshot) { s.PublishSeconds.Counts = s.PublishSeconds.Counts[:1] },
		},
		{"two pipelines of one name", func(s *pipeline.Snapshot) { s.Name = "twice" }},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			broken, twice := status, status
			tt.change(&broken)
			twice.Name = "twice"
			snapshots := func() []pipeline.Snapshot { return []pipeline.Snapshot{broken, twice} }

			got := scrape(t, web.NewMetrics(func() bool { return true }, snapshots, noPipelineMetrics, noDelays))
			if got.code != http.StatusInternalServerError {
				t.Errorf("got %d, want 500: an answer with holes looks like good news", got.code)
			}
		})
	}
}

func TestMetrics_ScrapeFailsIfDelayMetricsHaveDuplicateLabels(t *testing.T) {
	twice := func() []api.DelayMetrics {
		one := api.DelayMetrics{Topic: "products", Delay: time.Minute, Late: histogram.New()}
		return []api.DelayMetrics{one, one}
	}
	got := scrape(t, web.NewMetrics(func() bool { return true },
		func() []pipeline.Snapshot { return nil }, noPipelineMetrics, twice))
	if got.code != http.StatusInternalServerError {
		t.Errorf("got %d, want 500: one of the two would hide the other", got.code)
	}
}

func TestMetrics_ShowConditions(t *testing.T) {
	for kind, metric := range map[condition.Kind]string{
		condition.Fails: "waiting", condition.Damage: "damaged", condition.Drift: "drifting",
	} {
		c := condition.Condition{Kind: kind, Effect: condition.Warns}
		if kind == condition.Fails {
			c.Effect = condition.Blocks
		}

		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(web.StoreMetrics(func() []api.Store {
			return []api.Store{{Name: "ill", Conditions: condition.Set{c}}, {Name: "well"}}
		}))
		got := request(t, http.MethodGet, startServer(t, web.Config{}, &reporter{}, registry)+"/metrics", "").body

		want := "kafkasync_store_" + metric + `{store="ill"} 1` + "\nkafkasync_store_" + metric + `{store="well"} 0`
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestMetrics_ShowUnreadDeadLettersOfTheirConsumerOnly(t *testing.T) {
	m := web.NewMetrics(func() bool { return true }, func() []pipeline.Snapshot { return nil }, noPipelineMetrics, noDelays)
	m.Consumers = func() []api.Consumer {
		return []api.Consumer{
			{Group: "ill", DeadLetters: []api.DeadLetters{{Error: "denied"}}},
			{Group: "well", DeadLetters: []api.DeadLetters{{Open: 1}}},
		}
	}

	const metric = "kafkasync_consumer_dead_letters_unreadable"
	want := metric + `{consumer="ill"} 1` + "\n" + metric + `{consumer="well"} 0`
	if got := scrape(t, m).body; !strings.Contains(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
