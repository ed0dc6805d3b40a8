package status

import (
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

const (
	// minMeasured is how long a backfill must have worked for a rate. Its rows are stored only once
	// a second.
	minMeasured = 3 * time.Second
	// maxStandstill is how long a backfill may publish nothing, and still count as working.
	maxStandstill = 10 * time.Second
)

// backfillMeter measures the rates of backfills from one status to the next. The time since a
// backfill began would include its pauses, and its stored duration lacks the turns of the others.
type backfillMeter struct {
	mu        sync.Mutex
	stretches map[uint64]stretch // by ID, of the backfills that were working in the last status
}

// stretch is a time in which a backfill has worked without an interruption.
type stretch struct{ first, last reading }

type reading struct {
	rows int64
	at   time.Time
}

// measure sets the rate of each backfill, and whether it waits for its pipeline.
func (m *backfillMeter) measure(status *api.Status, now time.Time) {
	stalled := map[string]bool{}
	for i := range status.Pipelines {
		stalled[status.Pipelines[i].Name] = status.Pipelines[i].IsStalled()
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	stretches := map[uint64]stretch{}
	for i := range status.Backfills {
		b := &status.Backfills[i]
		b.AwaitsPipeline = b.State == "running" && stalled[b.Pipeline]
		if b.Shown() != "running" || b.Rows == 0 {
			continue
		}

		s := m.stretches[b.ID].extendedBy(reading{b.Rows, now})
		stretches[b.ID] = s
		if took := s.last.at.Sub(s.first.at); took >= minMeasured {
			b.RowsPerSecond = float64(s.last.rows-s.first.rows) / took.Seconds()
		}
	}
	m.stretches = stretches
}

func (s stretch) extendedBy(r reading) stretch {
	hasStartedOver := r.rows < s.last.rows
	standsStill := r.rows == s.last.rows && r.at.Sub(s.last.at) >= maxStandstill

	switch {
	case s.first.at.IsZero(), hasStartedOver, standsStill:
		return stretch{r, r}
	case r.rows == s.last.rows:
		return s
	}
	return stretch{s.first, r}
}

// withRebuilds returns a copy of the consumers that says which are being rebuilt.
func withRebuilds(consumers []api.Consumer, backfills []api.Backfill) []api.Consumer {
	mostActiveLast := []string{"", "paused", "waiting", "running"}

	states := map[string]int{}
	for i := range backfills {
		if b := &backfills[i]; b.IsRebuild() {
			states[b.For] = max(states[b.For], slices.Index(mostActiveLast, b.Shown()))
		}
	}

	consumers = slices.Clone(consumers)
	for i := range consumers {
		consumers[i].Rebuild = mostActiveLast[states[consumers[i].Group]]
	}
	return consumers
}
