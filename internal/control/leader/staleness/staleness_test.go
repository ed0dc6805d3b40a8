package staleness

import (
	"maps"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

func TestOldestOf_LongBoundHidesNoOverdueStage(t *testing.T) {
	now := time.Now()
	pass := waitingSince(api.StagePass, now.Add(-5*time.Minute), time.Hour)

	for age, want := range map[time.Duration]api.Freshness{
		30 * time.Second: api.WithinBound, 90 * time.Second: api.BeyondBound,
	} {
		var got api.Store
		staleness{waiting: oldestOf(now, waitingSince(api.StageLookup, now.Add(-age), 0), pass)}.addTo(&got, now)

		if got.StaleSeconds != 300 || got.Freshness() != want ||
			(got.StaleStage == api.StageLookup) != (want == api.BeyondBound) {
			t.Errorf("lookup of %s: got %v of %v s in %s, want 300 s and the verdict %d",
				age, got.StaleSeconds, got.StaleBoundSeconds, got.StaleStage, want)
		}
	}
}

func TestLargeLookup_IsWithinBoundWhileItMakesProgress(t *testing.T) {
	now := time.Now()
	began := now.Add(-time.Hour)

	for _, committed := range []time.Time{began, {}} { // it is unknown after a restart
		for stalled, want := range map[time.Duration]api.Freshness{
			30 * time.Second: api.WithinBound, 90 * time.Second: api.BeyondBound,
		} {
			r := &stageReader{
				generationStaleness: newGenerationStaleness("a", waitingSince(api.StageDeferred, began, 0), now),
			}
			found := r.inLookups(api.StageDeferred, map[string]dependency.Waiting{
				"a": {Committed: committed, NextStep: now.Add(-stalled)},
			})

			var got api.Store
			staleness{waiting: oldestOf(now, found...)}.addTo(&got, now)
			if got.StaleSeconds != 3600 || got.Freshness() != want {
				t.Errorf("stalled for %s: got %v of %v s, want an hour and the verdict %d",
					stalled, got.StaleSeconds, got.StaleBoundSeconds, want)
			}
		}
	}
}

func TestPass_OfTenantStaysDueAfterBackgroundPass(t *testing.T) {
	now := time.Now()
	committed := now.Add(-time.Minute)

	gen := &record.Generation{Definition: record.Definition{Tenants: &source.Tenants{Match: "*"}}}
	gen.RequestPass("a child row was deleted", source.Commit{}, source.ScopeOf("a", false))
	gen.Passes.Last = &record.Pass{ID: 1, Began: now, Ended: now}

	r := &stageReader{
		measurement:         &measurement{Meter: New(registry.New(&config.Config{}, nil, nil), nil, nil)},
		generationStaleness: newGenerationStaleness("a", waitingSince(api.StagePass, committed, 0), now),
		known:               &record.Record{Live: gen},
		gen:                 gen,
	}
	if got := r.inPass(); len(got) != 1 || !got[0].Since.Equal(committed) {
		t.Errorf("got %+v, want the tenant's commit of a minute ago", got)
	}
}

func TestRelay_StaysSmallAndNeverTooFresh(t *testing.T) {
	const handOffs = 10 * maxHandOffs
	began := time.Now()
	at := func(offset int64) time.Time { return began.Add(time.Duration(offset) * time.Second) }

	r := relay{arrived: waiting{Since: began}}
	for offset := range int64(handOffs) {
		r.handOff(at(offset), waiting{Since: at(offset)}, []int64{0, offset})
	}
	if len(r.pending) > maxHandOffs {
		t.Errorf("got %d hand-offs, want at most %d", len(r.pending), maxHandOffs)
	}

	for offset := range int64(handOffs) {
		r.receive(map[int32]int64{1: offset})
		if r.arrived.Since.After(at(offset)) {
			t.Fatalf("at offset %d: got the work of %s, want none that the reader has not passed",
				offset, r.arrived.Since.Sub(began))
		}
	}
	if len(r.pending) > 0 {
		t.Errorf("got %d hand-offs at the end, want none", len(r.pending))
	}
}

func TestRelay_RecoversFromRecreatedTopic(t *testing.T) {
	now := time.Now()

	var r relay
	r.handOff(now, waiting{Since: now.Add(-time.Hour)}, []int64{1000})
	r.handOff(now, waiting{Since: now}, []int64{5})
	r.receive(map[int32]int64{0: 5})

	if len(r.pending) > 0 || !r.arrived.Since.Equal(now) {
		t.Errorf("got %+v, want the new topic's offsets to count", r)
	}
}

func TestStaleness_PendingVectorsAreOverdueOnlyWithoutProgress(t *testing.T) {
	began := time.Now()
	gen := &record.Generation{Name: "a", Definition: record.Definition{Embeds: []record.Embed{{}}}}
	state := newGenerationStaleness("group", waitingSince("", began, 0), began)

	for _, step := range []struct {
		after   time.Duration
		pending int64
		overdue bool
	}{{0, 900, false}, {4 * time.Minute, 800, false}, {8 * time.Minute, 800, false}, {10 * time.Minute, 800, true}} {
		report := record.Report{Generations: map[string]record.Progress{"a": {PendingVectors: step.pending}}}
		m := &measurement{now: began.Add(step.after), reports: map[string]record.Reports{"search": {report}}}

		got := (&stageReader{m, state, "search", &record.Record{Live: gen}, gen}).inEmbedding()
		if len(got) != 1 || !got[0].Since.Equal(began) || got[0].Due.Before(m.now) != step.overdue {
			t.Errorf("after %s: got %+v, want the age of the first vector, and overdue: %t",
				step.after, got, step.overdue)
		}
	}
}

// A paused or dead process reports no offsets.
func TestStaleness_TakesCommittedOffsetsWhereNoProcessReportsAny(t *testing.T) {
	now := time.Now()
	gen := &record.Generation{Name: "a", Definition: record.Definition{Topic: "items"}}
	state := newGenerationStaleness("group", waitingSince("", now, 0), now)

	meter := &Meter{}
	meter.RecordGroups([]kafka.Group{{Name: "group", Topics: []kafka.GroupTopic{
		{Topic: "items", Next: map[int32]int64{0: 5, 1: 7}},
		{Topic: "other", Next: map[int32]int64{0: 99}},
	}}})

	report := record.Report{Generations: map[string]record.Progress{"a": {Done: map[int32]int64{1: 9}}}}
	m := &measurement{Meter: meter, now: now, reports: map[string]record.Reports{"search": {report}}}
	(&stageReader{m, state, "search", &record.Record{Live: gen}, gen}).readOffsets()

	if want := map[int32]int64{0: 5, 1: 9}; !maps.Equal(state.done, want) {
		t.Errorf("got the offsets %v, want %v", state.done, want)
	}
}
