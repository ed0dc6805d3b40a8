package status

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	sampleEvery = 2 * time.Second
	copyEvery   = 10 * time.Second
	recentSpan  = 30 * time.Second // the window over which a pipeline's rate is measured
)

// chartHistory keeps the last hour of every pipeline and store for the charts of the status page.
// The leader measures, and the followers copy its measurements, so a new leader's charts continue
// those of the old one. Nothing is stored on disk. Memory is bounded, because minutes that the
// charts do not show are dropped.
type chartHistory struct {
	leads func() bool
	// takeSamples samples the message count and the lag of this node's pipelines, by name.
	takeSamples func(now time.Time) map[string]pipeline.MetricsSample
	// fetch asks the leader for its per-minute measurements.
	fetch func(ctx context.Context) (map[string][]api.Minute, error)

	mu      sync.Mutex
	minutes map[string][]api.Minute // by pipeline, the oldest first
	// the samples of the last recentSpan, by pipeline; only on the leader
	recent map[string][]timedSample
}

type timedSample struct {
	pipeline.MetricsSample
	at time.Time
}

func newHistory(r *Collector) *chartHistory {
	return &chartHistory{
		leads: r.IsLeader,
		takeSamples: func(now time.Time) map[string]pipeline.MetricsSample {
			all := make(map[string]pipeline.MetricsSample, len(r.Pipelines))
			for _, m := range r.Pipelines {
				all[m.Name] = m.Status.SampleMetrics(now)
			}
			for name, pulse := range r.Stores.ChartSamples(now) {
				all[api.ChartKeyForStore(name)] = pulse
			}
			return all
		},
		fetch: func(ctx context.Context) (map[string][]api.Minute, error) {
			ctx, cancel := context.WithTimeout(ctx, cluster.LeaderTimeout)
			defer cancel()
			return cluster.SendRequest[map[string][]api.Minute](ctx, r.Peers.AskLeader, cluster.AskHistory, nil)
		},
		minutes: map[string][]api.Minute{},
		recent:  map[string][]timedSample{},
	}
}

// run keeps the chart data current until ctx ends. On the leader it samples the
// throughput and lag of the pipelines and stores. On a follower it copies the leader's data.
func (h *chartHistory) run(ctx context.Context) {
	var copied time.Time
	for {
		now := time.Now()
		switch {
		case h.leads():
			h.recordSample(now)
		case now.Sub(copied) >= copyEvery:
			// The fetch fails if there is no leader. The data copied earlier is then kept.
			minutes, err := h.fetch(ctx)
			if err == nil {
				copied = now
			}
			h.mergeSamplesFromLeader(minutes, now)
		}

		if !wait.For(ctx, wait.ClockAlignedPause(sampleEvery)) {
			return
		}
	}
}

// recordSample adds the current message counts and lag to the history.
func (h *chartHistory) recordSample(now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for name, pulse := range h.takeSamples(now) {
		if pulse.LagSeconds < 0 { // the pipeline runs on another node
			delete(h.recent, name)
			continue
		}

		recent := h.recent[name]
		// A store's counter restarts at 0 under each new leader, so discard the older samples.
		if n := len(recent); n > 0 && pulse.Messages < recent[n-1].Messages {
			recent = nil
		}

		minutes := h.minutes[name]
		start := now.Truncate(time.Minute)
		if n := len(minutes); n == 0 || minutes[n-1].Start.Before(start) {
			minutes = append(minutes, api.Minute{Start: start.UTC()})
		}

		minute := &minutes[len(minutes)-1]
		minute.Lag = max(minute.Lag, pulse.LagSeconds)
		if n := len(recent); n > 0 {
			minute.Messages += pulse.Messages - recent[n-1].Messages
			minute.Seconds += now.Sub(recent[n-1].at).Seconds()
		}
		h.minutes[name] = trimToChartWindow(minutes, now)

		recent = append(recent, timedSample{pulse, now})
		h.recent[name] = slices.DeleteFunc(recent, func(p timedSample) bool { return now.Sub(p.at) > recentSpan })
	}
}

// mergeSamplesFromLeader copies the leader's per-minute chart data. Local data that is older than
// the leader's first minute is kept.
func (h *chartHistory) mergeSamplesFromLeader(fromLeader map[string][]api.Minute, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()

	clear(h.recent)
	for name, minutes := range fromLeader {
		if len(minutes) > 0 {
			older := slices.DeleteFunc(h.minutes[name], func(m api.Minute) bool { return !m.Start.Before(minutes[0].Start) })
			h.minutes[name] = append(older, minutes...)
		}
	}

	for name, minutes := range h.minutes {
		h.minutes[name] = trimToChartWindow(minutes, now)
		if len(h.minutes[name]) == 0 {
			delete(h.minutes, name) // the pipeline was removed
		}
	}
}

// trimToChartWindow drops the minutes that are too old for the charts.
func trimToChartWindow(minutes []api.Minute, now time.Time) []api.Minute {
	minutes = slices.DeleteFunc(minutes, func(m api.Minute) bool { return now.Sub(m.Start) >= (api.ChartMinutes+1)*time.Minute })
	return minutes[max(0, len(minutes)-api.ChartMinutes-1):]
}

// perMinuteStatsOfLastHour returns a copy of the per-minute throughput and lag of every pipeline
// and store.
func (h *chartHistory) perMinuteStatsOfLastHour() map[string][]api.Minute {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := maps.Clone(h.minutes)
	for name := range all {
		all[name] = slices.Clone(all[name])
	}
	return all
}

// rateAndTimeLeft returns a pipeline's current messages per second, and the estimated seconds until
// it has caught up. A result is nil if it is unknown. The estimate is also nil if the lag is not
// shrinking.
func (h *chartHistory) rateAndTimeLeft(name string) (rate, left *float64) {
	h.mu.Lock()
	defer h.mu.Unlock()

	recent := h.recent[name]
	if len(recent) < 2 {
		return nil, nil
	}

	first, last := recent[0], recent[len(recent)-1]
	took := last.at.Sub(first.at).Seconds()
	rate = new(float64(last.Messages-first.Messages) / took)
	if first.LagBytes >= 0 && last.LagBytes > 0 {
		left = secondsToClearBacklog(first.LagBytes, last.LagBytes, took)
	}
	return rate, left
}

// secondsToClearBacklog extrapolates the seconds until a backlog is gone, given that it shrank from
// backlogBefore to backlogNow in the given seconds. It returns nil if the backlog did not shrink.
func secondsToClearBacklog(backlogBefore, backlogNow int64, seconds float64) *float64 {
	if backlogNow >= backlogBefore || seconds <= 0 {
		return nil
	}
	return new(float64(backlogNow) / (float64(backlogBefore-backlogNow) / seconds))
}
