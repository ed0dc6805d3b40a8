package state

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// backfills models the backfills of a pipeline, and the newest ID in the whole cluster.
func (m *model) backfills(pipeline string) (backfills []Backfill, last uint64) {
	for _, c := range m.accepted {
		switch c := c.(type) {
		case DropPipeline:
			if c.Pipeline == pipeline {
				backfills = nil
			}
		case SaveBackfill:
			made := c.ID == 0 && c.Data != ""
			if c.ID == 0 {
				last++
			}

			if c.Pipeline != pipeline {
				continue
			}
			if made {
				backfills = append(backfills, Backfill{ID: last, Revision: 1, Data: c.Data})
				continue
			}
			var kept []Backfill
			for _, f := range backfills {
				if f.ID == c.ID {
					f.Revision, f.Data = f.Revision+1, c.Data
				}
				if f.Data != "" {
					kept = append(kept, f)
				}
			}
			backfills = kept
		}
	}
	return backfills, last
}

func (m *model) acceptsBackfill(c SaveBackfill) bool {
	if m.epoch(c.Pipeline) == 0 {
		return false
	}
	backfills, _ := m.backfills(c.Pipeline)
	return c.ID == 0 ||
		slices.ContainsFunc(backfills, func(f Backfill) bool { return f.ID == c.ID && f.Revision == c.Revision })
}

// withoutGaps returns the gaps by table, except those that were closed.
func withoutGaps(all map[string][]source.Gap, closed []source.Gap) map[string][]source.Gap {
	left := map[string][]source.Gap{}
	for table, gaps := range all {
		for _, g := range gaps {
			if !slices.Contains(closed, g) {
				left[table] = append(left[table], g)
			}
		}
	}
	return left
}

func randomBackfill(rng *rand.Rand, s *State, pipeline string) SaveBackfill {
	c := SaveBackfill{Pipeline: pipeline, Data: []string{"x", "y", ""}[rng.IntN(3)]}
	r := s.pipelines[pipeline]
	if len(r.backfills) > 0 && rng.IntN(3) > 0 {
		f := r.backfills[rng.IntN(len(r.backfills))]
		c.ID, c.Revision = f.ID, f.Revision-uint64(rng.IntN(4)/3)
	}
	if len(r.gaps) > 0 && rng.IntN(2) == 0 {
		c.Closed = []source.Gap{r.gaps[rng.IntN(len(r.gaps))]}
	}
	return c
}

func TestSaveBackfill_RejectsUpdateBasedOnStaleRevision(t *testing.T) {
	s := New()
	mustApply(t, &s, GrantLease{"shop", "a", 100})
	mustApply(t, &s, SaveBackfill{Pipeline: "shop", Data: "one"})
	mustApply(t, &s, SaveBackfill{Pipeline: "shop", Data: "two"})
	mustApply(t, &s, SaveBackfill{Pipeline: "shop", ID: 1, Revision: 1, Data: "one, paused"})

	_, err := s.Apply(SaveBackfill{Pipeline: "shop", ID: 1, Revision: 1, Data: "one, further"})
	if !errors.Is(err, ErrBackfillChanged) {
		t.Errorf("got %v for a change of revision 1, want ErrBackfillChanged", err)
	}
	want := []Backfill{{1, 2, "one, paused"}, {2, 1, "two"}}
	if got := s.pipelines["shop"].backfills; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	mustApply(t, &s, SaveBackfill{Pipeline: "shop", ID: 2, Revision: 1})
	mustApply(t, &s, SaveBackfill{Pipeline: "shop", Data: "three"})
	if got := s.pipelines["shop"].backfills[1].ID; got != 3 {
		t.Errorf("got the ID %d after the second was forgotten, want 3", got)
	}
}

func TestSaveBackfill_ClearsOnlyTheMissedChangesThatItRepaired(t *testing.T) {
	s := New()
	first := source.Gap{Table: "t", To: "0/3", Cause: "late"}
	second := source.Gap{Table: "t", From: "0/4", To: "0/5", Cause: "lost"}

	mustApply(t, &s, GrantLease{"shop", "a", 100})
	mustApply(t, &s, SetCapturedTables{
		Pipeline: "shop", Epoch: 1, Covered: []source.Coverage{{Table: "t"}}, Gaps: []source.Gap{first, second},
	})
	mustApply(t, &s, SaveBackfill{Pipeline: "shop", Closed: []source.Gap{first}})
	if got := s.pipelines["shop"].gaps; !slices.Equal(got, []source.Gap{second}) {
		t.Errorf("got %v, want only the gap that nobody has backfilled: %v", got, second)
	}
}
