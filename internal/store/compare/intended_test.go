package compare

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

const usesClock = "the query uses now()"

// track gives the generation a query whose tables the pipeline follows.
func (f *fixture) track(volatile ...string) {
	gen := f.Record.Live
	gen.Trace = &source.Trace{Fingerprint: "a", Volatile: volatile, Clocks: []string{usesClock}}
	gen.Followed = "a"
	if len(volatile) > 0 {
		gen.Passes.Regular = volatile[0]
	}

	f.catchUp = func() error { return nil }
}

func (f *fixture) request(cause source.PassCause) {
	f.Record.Live.RequestPassForLog("a test", cause, source.Commit{}, source.TenantScope{}, time.Now())
}

func TestDeleteGuard_HoldsOnlyUnexplainedDeletes(t *testing.T) {
	const logged, gap, unknown = source.CauseLoggedRows, source.CauseRoutineGap, source.CauseUnknown

	for name, c := range map[string]struct {
		volatile []string
		causes   []source.PassCause
		row      string
		held     bool
	}{
		"a logged change":          {causes: []source.PassCause{logged}, row: "hidden"},
		"a logged change and wait": {causes: []source.PassCause{logged, source.CauseCheck}, row: "hidden"},
		"the clock":                {volatile: []string{usesClock}, row: "hidden"},
		"a routine gap":            {causes: []source.PassCause{logged, gap}},

		"missing rows":            {causes: []source.PassCause{logged}, held: true},
		"the clock, missing rows": {volatile: []string{usesClock}, held: true},
		"only a wait":             {causes: []source.PassCause{source.CauseCheck}, row: "hidden", held: true},
		"earlier DDL":             {causes: []source.PassCause{unknown, gap}, row: "hidden", held: true},
		"refused documents":       {causes: []source.PassCause{gap}, row: "ugly", held: true},
		"a materialized view":     {volatile: []string{usesClock, "the query reads v"}, row: "hidden", held: true},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 400, func(t *testing.T, r *fixture) {
				r.track(c.volatile...)
				for _, cause := range c.causes {
					r.request(cause)
				}

				r.SetRows(0, 390, c.row)
				if got := r.reconcile(); got.Held > 0 != c.held || len(r.ExistingIDs()) != 10+int(got.Held) {
					t.Errorf("got %+v and %d documents, want a hold: %t", got, len(r.ExistingIDs()), c.held)
				}
			})
		})
	}
}

func TestDeleteGuard_HoldsIfCatchUpRevealsDoubt(t *testing.T) {
	for name, reveal := range map[string]func(*record.Generation){
		"a gap":               func(gen *record.Generation) { gen.RequestFullPass("a gap", source.Commit{}) },
		"a replaced view":     func(gen *record.Generation) { gen.Trace.Fingerprint = "b" },
		"an uncaptured table": func(gen *record.Generation) { gen.Uncaptured = true },
		"a failed analysis":   func(gen *record.Generation) { gen.Passes.Regular = "the analysis has failed" },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 200, func(t *testing.T, r *fixture) {
				r.track(usesClock)
				r.catchUp = func() error {
					reveal(r.Record.Live)
					return nil
				}

				r.SetRows(0, 120, "hidden")
				r.reconcile()
				r.requireDocuments(200, 120)

				r.track(usesClock)
				r.request(source.CauseLoggedRows)
				r.reconcile()
				r.requireDocuments(200, 120) // a later change does not end the hold
			})
		})
	}
}

func TestDeleteGuard_DecidesOnlyAfterCatchUp(t *testing.T) {
	withFixture(t, 200, func(t *testing.T, r *fixture) {
		r.track()
		r.request(source.CauseLoggedRows)
		r.SetRows(0, 120, "hidden")
		r.SetRows(120, 121, "")

		lagging := errors.New("the pipeline lags")
		r.catchUp = func() error { return lagging }
		if err := r.run(t.Context(), r.reconciler.RunDue); !errors.Is(err, lagging) {
			t.Fatalf("got %v, want %v", err, lagging)
		}
		r.requireDocuments(200, 0)

		r.catchUp = func() error {
			r.changeRows(120, 121, "")
			r.changeRows(0, 1, "back")
			return nil
		}
		r.reconcile()
		r.requireDocuments(80, 0)
	})
}

func TestPass_FollowsRandomMassChanges(t *testing.T) {
	const rows = 300
	random := rand.New(rand.NewPCG(tier.Seed(t), 1))

	withFixture(t, rows, func(t *testing.T, r *fixture) {
		r.track()
		for range 20 {
			from := random.IntN(rows)
			r.SetRows(from, from+random.IntN(rows-from+1), []string{"hidden", "hidden", "new"}[random.IntN(3)])
			r.request(source.CauseLoggedRows)

			if got := r.reconcile(); got.Held > 0 || r.CountDifferences() > 0 {
				t.Fatalf("got %+v and %d differences after a change from %s on, want none", got, r.CountDifferences(), memtest.Key(from))
			}
		}
	})
}
