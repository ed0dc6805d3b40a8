package store

import (
	"context"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// contestedAlias is a Switcher whose alias the index named holder has, if any.
type contestedAlias struct {
	target.Switcher

	holder    string
	displaced bool
}

func (a *contestedAlias) Watch(context.Context, string, string) error {
	if a.holder == "" {
		return nil
	}
	return target.AliasConflictError{
		Fault: &kafkasync.Fault{What: "held"}, Effect: a.holder, Displaced: a.displaced,
		Resolve: func(context.Context) error {
			a.holder = ""
			return nil
		},
	}
}

func TestCheckAlias_ConsentCoversOneMoveFromOneIndex(t *testing.T) {
	for _, displaced := range []bool{false, true} {
		e, alias := newFakeSearchEngine(t, 0), &contestedAlias{displaced: displaced}
		e.generation.target.Switch = alias

		for i, c := range []struct{ consent, holder, want string }{
			{"", "a", "a"},
			{"a", "b", "b"}, // another index has taken the alias since
			{"b", "b", ""},
			{"", "b", "b"}, // a rollback
		} {
			e.Record.Live.AdoptAlias, alias.holder = c.consent, c.holder
			err := e.run(t.Context(), (&monitor{gen: e.generation}).checkAlias)
			if left := e.Record.Live.AdoptAlias; alias.holder != c.want || left != "" {
				t.Errorf("step %d: got the holder %q and the consent %q, want %q and none",
					i, alias.holder, left, c.want)
			}

			var r record.Report
			e.generation.store.populateStatusReport(&r)
			held := c.want != ""
			if (err != nil) != (held && displaced) || (len(r.Conditions.Warnings()) > 0) != (held && !displaced) {
				t.Errorf("step %d, displaced %t: got the error %v and the warnings %v, "+
					"want a report only of a held alias",
					i, displaced, err, r.Conditions.Warnings())
			}
		}
	}
}

// The report that uses up the consent is sent before the task has ended. If it still asked for an
// approval, 'store wait' would fail right after 'store adopt'.
func TestCheckAlias_ReportsNoConflictOnceAliasIsMoved(t *testing.T) {
	e := newFakeSearchEngine(t, 0)
	e.generation.target.Switch = &contestedAlias{holder: "a", displaced: true}
	s := e.generation.store
	check := (&monitor{gen: e.generation}).checkAlias

	s.setLastError(taskKey{"monitor", e.generation.name}, e.run(t.Context(), check))
	if _, err := s.leader.Poll(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := s.leader.reported.Load().Conditions; got.OfKind(condition.AliasTaken) == nil {
		t.Fatalf("before the consent: got the conditions %v, want a taken alias", got)
	}

	e.Record.Live.AdoptAlias = "a"
	if err := e.run(t.Context(), check); err != nil {
		t.Fatal(err)
	}
	if got := s.leader.reported.Load().Conditions; len(got) > 0 {
		t.Errorf("after the move: got the conditions %v, want none", got)
	}
}
