package source_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

type failoverState struct {
	*sourcetest.FakeState

	passes int
}

func (s *failoverState) ReconcileStores(context.Context) error {
	s.passes++
	return nil
}

func (*failoverState) TruncatedTables() []string { return []string{"truncated"} }

type delays struct{ sourcetest.Columns }

func (delays) HasDelay(table string) bool { return table != "instant" && table != "interrupted" }

func TestVerdict_Apply(t *testing.T) {
	why := errors.New("why")
	for name, c := range map[string]struct {
		verdict     source.Verdict
		fails, lost bool
		passes      int
		resent      []string
	}{
		"continuous": {verdict: source.Verdict{Continuity: source.Continuous}},
		"moved":      {verdict: source.Verdict{Continuity: source.Continuous, Moved: true}, passes: 1},
		"forked": {
			verdict: source.Verdict{Continuity: source.Forked},
			passes:  1,
			resent:  []string{"instant", "truncated"},
		},
		"related":   {verdict: source.Verdict{Continuity: source.Related, Err: why}, fails: true, lost: true},
		"unproven":  {verdict: source.Verdict{Err: why}, fails: true},
		"no answer": {fails: true},
	} {
		state := &failoverState{FakeState: sourcetest.NewState()}
		covered := []source.Coverage{
			{Table: "delayed"},
			{Table: "instant"},
			{Table: "truncated"},
			{Table: "interrupted", Until: "p1"},
		}
		if err := state.SaveCapturedTables(t.Context(), covered, nil); err != nil {
			t.Fatal(err)
		}

		err := c.verdict.Apply(t.Context(), state, delays{}, "p2")
		if (err != nil) != c.fails || source.IsLostLog(err) != c.lost {
			t.Errorf("%s: got %v, want an error: %t, a LostError: %t", name, err, c.fails, c.lost)
		}

		var resent []string
		for _, g := range state.Gaps() {
			resent = append(resent, g.Table)
		}
		if state.passes != c.passes || !slices.Equal(resent, c.resent) {
			t.Errorf("%s: got %d passes and gaps for %q, want %d and %q",
				name, state.passes, resent, c.passes, c.resent)
		}
	}
}

func TestReadAhead_ForgetsOnlyAfterAnotherLeader(t *testing.T) {
	var r source.ReadAhead[int]
	lease := sourcetest.NewState()
	if _, known := r.Begin(lease); known {
		t.Error("got a known position before the first stream, want none")
	}

	r.Set(7)
	for range 2 { // the first attempt fails before it sets a position
		lease = lease.AfterPipelineRestart()
		if last, known := r.Begin(lease); !known || last != 7 {
			t.Errorf("after a restart: got %d, %t, want 7", last, known)
		}
	}

	// The commands that pause and resume a pipeline each take a lease.
	lease = lease.AfterPipelineRestart().AfterPipelineRestart().AfterPipelineRestart()
	if last, known := r.Begin(lease); !known || last != 7 {
		t.Errorf("after a pause: got %d, %t, want 7", last, known)
	}

	lease = lease.AfterAnotherLeader()
	for range 2 {
		if _, known := r.Begin(lease); known {
			t.Error("got a known position, want none, since another node may have published")
		}
		lease = lease.AfterPipelineRestart()
	}
}
