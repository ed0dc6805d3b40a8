package status

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

func TestChartHistory_SurvivesLeaderChange(t *testing.T) {
	start := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	sample := pipeline.MetricsSample{LagSeconds: -1}
	node := func() *chartHistory {
		return &chartHistory{
			takeSamples: func(time.Time) map[string]pipeline.MetricsSample {
				return map[string]pipeline.MetricsSample{"shop": sample}
			},
			minutes: map[string][]api.Minute{}, recent: map[string][]timedSample{},
		}
	}
	old, next := node(), node()

	old.recordSample(start) // it does not run the pipeline yet
	rate, left := old.rateAndTimeLeft("shop")
	if rate != nil || left != nil || len(old.perMinuteStatsOfLastHour()) != 0 {
		t.Errorf("got %v, %v and %v, want nothing before the first run", rate, left, old.perMinuteStatsOfLastHour())
	}

	// 100 messages a second for two minutes, while a backlog shrinks by 10 bytes a second
	for s := range 120 {
		sample = pipeline.MetricsSample{
			Messages: uint64(100 * s), LagBytes: int64(10_000 - 10*s), LagSeconds: float64(s % 60),
		}
		old.recordSample(start.Add(time.Duration(s) * time.Second))
	}
	rate, left = old.rateAndTimeLeft("shop")
	if rate == nil || *rate != 100 || left == nil || *left != 881 {
		t.Errorf("got %v and %v, want 100 messages a second and 8810 bytes at 10 a second", rate, left)
	}

	end := start.Add(2 * time.Minute)
	next.mergeSamplesFromLeader(old.perMinuteStatsOfLastHour(), end)

	sample = pipeline.MetricsSample{Messages: 7, LagBytes: -1, LagSeconds: 2} // its own counter
	next.recordSample(end)
	sample.Messages += 50
	next.recordSample(end.Add(time.Second))

	got := next.perMinuteStatsOfLastHour()["shop"]
	want := []api.Minute{
		{Start: start, Messages: 5900, Seconds: 59, Lag: 59},
		{Start: start.Add(time.Minute), Messages: 6000, Seconds: 60, Lag: 59},
		{Start: end, Messages: 50, Seconds: 1, Lag: 2},
	}
	if len(got) != len(want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("minute %d: got %+v, want %+v", i, got[i], want[i])
		}
	}

	// A leader with less history does not erase this node's, and an hour later everything has
	// expired.
	next.mergeSamplesFromLeader(map[string][]api.Minute{"shop": {{Start: end, Messages: 60, Seconds: 2}}}, end)
	if got := next.perMinuteStatsOfLastHour()["shop"]; len(got) != 3 || got[2].Messages != 60 {
		t.Errorf("got %v, want the two older minutes, and the last one as the leader has it", got)
	}

	next.mergeSamplesFromLeader(nil, end.Add(62*time.Minute))
	if got := next.perMinuteStatsOfLastHour(); len(got) != 0 {
		t.Errorf("got %v, want nothing that is older than the charts", got)
	}
}

func TestHistory_IsBounded(t *testing.T) {
	h := &chartHistory{minutes: map[string][]api.Minute{}, recent: map[string][]timedSample{}}
	h.takeSamples = func(time.Time) map[string]pipeline.MetricsSample {
		return map[string]pipeline.MetricsSample{"shop": {}}
	}
	start := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	for i := range 24 * 60 * 6 {
		h.recordSample(start.Add(time.Duration(i) * 10 * time.Second))
	}
	if minutes, recent := len(h.minutes["shop"]), len(h.recent["shop"]); minutes > api.ChartMinutes+1 || recent > 4 {
		t.Errorf("got %d minutes and %d samples after a day, want %d and 4 at most",
			minutes, recent, api.ChartMinutes+1)
	}
}
