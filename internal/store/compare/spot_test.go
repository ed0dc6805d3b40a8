package compare

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// drawSample returns a checker that has drawn its sample from the query.
func (f *fixture) drawSample() *SpotChecker {
	f.t.Helper()
	f.Record.Live.Trace = nil
	f.catchUp = func() error { return nil }

	c := NewSpotChecker(f.cfg)
	if err := f.run(f.t.Context(), c.DrawIfNeeded); err != nil {
		f.t.Fatal(err)
	}
	return c
}

// spotCheck runs a periodic check to its end, and reports whether the leader was told of damage.
func (f *fixture) spotCheck(c *SpotChecker) bool {
	f.t.Helper()
	f.Record.Live.Damage = record.Damage{}

	answer, err := f.Poll(f.t.Context())
	if err == nil {
		_, err = c.Check(f.t.Context(), answer, answer.Record.Live)
	}
	if err == nil {
		err = f.run(f.t.Context(), c.RunDue)
	}
	if err != nil {
		f.t.Fatal(err)
	}

	return f.Record.Live.Damage.IsOpen()
}

func (f *fixture) deleteDocuments(n int) {
	for i := range n {
		delete(f.Docs, memtest.Key(i))
	}
}

func TestDraw_SamplesWholeQueryAndLoadsFewDocuments(t *testing.T) {
	const rows = 3*keyPageSize + 1
	withFixture(t, rows, func(t *testing.T, r *fixture) {
		r.SetRows(0, rows/2, "hidden")
		r.deleteDocuments(rows) // the sample must not depend on the target
		r.drawSample()

		var want record.Sample
		for i := rows / 2; i < rows; i++ {
			want.Add(memtest.Key(i))
		}

		if got := r.cfg.Sample.snapshot(); !slices.Equal(got.IDs, want.IDs) || got.NeedsDraw() {
			t.Errorf("got %+v, want %q", got, want.IDs)
		}

		// Until the query has returned documents, the draw has to load every key.
		if most := keyPageSize + 2*1000; r.Loads > most {
			t.Errorf("got %d loads, want at most %d", r.Loads, most)
		}
	})
}

func TestDraw_SkipsDocumentsThatAwaitPass(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		r.Record.Live.Passes.Regular = "the query reads a materialized view"
		r.SetRows(1000, 2000, "new")

		if r.spotCheck(r.drawSample()) {
			t.Error("got damage, want none for documents that the next pass writes")
		}
	})
}

func TestSpotCheck_RunsNoQueryWhileSampleIsNearlyWhole(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		c := r.drawSample()
		for _, id := range r.cfg.Sample.snapshot().IDs[:minMissing-1] {
			delete(r.Docs, id)
		}

		loads := r.Loads
		if r.spotCheck(c) || r.Loads != loads {
			t.Errorf("got a pass or %d loads, want neither", r.Loads-loads)
		}
	})
}

// Another process may have loaded all other documents.
func TestSpotCheck_TakesNoStoreForTinyBeforeDraw(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		r.Record.Live.Trace = nil
		r.catchUp = func() error { return nil }
		r.cfg.Sample.set(memtest.Key(0), true)
		r.deleteDocuments(1)

		if r.spotCheck(NewSpotChecker(r.cfg)) {
			t.Error("got damage, want none for one missing document")
		}
	})
}

func TestSpotCheck_FindsLossOfTinyStore(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, r *fixture) {
		c := r.drawSample()
		r.deleteDocuments(1)

		if !r.spotCheck(c) {
			t.Error("got no damage, want it for the only document")
		}
	})
}

func TestSpotCheck_IsInconclusiveWithoutSampleOrCatchUp(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		expect := func(c *SpotChecker, when string, want bool) {
			t.Helper()
			r.spotCheck(c)
			if status, _ := c.Status(); status.Inconclusive != want {
				t.Errorf("%s: got Inconclusive %t, want %t", when, status.Inconclusive, want)
			}
		}
		expect(NewSpotChecker(r.cfg), "before the draw", true)

		c := r.drawSample()
		expect(c, "after the draw", false)

		r.deleteDocuments(1000)
		r.catchUp = func() error { return context.DeadlineExceeded }
		expect(c, "while the store lags", true)

		r.catchUp = func() error { return nil }
		expect(c, "once it has caught up", false)
	})
}

// absentLeader refuses every event, as during an election.
type absentLeader struct{ *fixture }

func (absentLeader) Send(context.Context, record.Event) error { return errors.New("no leader") }

func TestSpotCheck_FindsDamageAgainIfProcessDiesBeforeReportingIt(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		c := r.drawSample()
		r.deleteDocuments(1000)

		r.cfg.Leader = absentLeader{r}
		c.Suspect()
		if err := r.run(t.Context(), c.RunDue); err == nil {
			t.Fatal("got no error, want the leader's")
		}

		r.cfg.Leader = r
		if !r.spotCheck(NewSpotChecker(r.cfg)) {
			t.Error("got no damage from the next process, want it")
		}
	})
}
