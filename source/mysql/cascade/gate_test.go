package cascade

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/source/mysql/server"
)

func TestGate_OpensLastAndClosesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{server: server.Info{GTID: true}, hasLinks: true}
		if g.isOpen() {
			t.Error("got an open gate before the first probe, want a closed one")
		}

		for i, step := range []struct {
			after time.Duration
			found capacity
			err   error
			opens bool
		}{
			{err: errors.New("refused")},
			{found: capacity{free: freeToBegin - 1}},
			{found: capacity{free: freeToBegin}, opens: true},
			{found: capacity{free: freeToContinue}, opens: true},
			{err: errors.New("timeout"), opens: true},
			{found: capacity{free: freeToContinue - 1}},
			{after: crowdedPause / 2, found: capacity{free: 100}},
			{after: crowdedPause, found: capacity{free: 100}, opens: true},
			{found: capacity{free: 100, rowImage: "MINIMAL"}},
			{found: capacity{free: 100, rowImage: "NOBLOB"}, opens: true},
		} {
			<-time.After(step.after)
			g.decide(step.found, step.err)

			if g.isOpen() != step.opens || (g.hindrance() == nil) != step.opens {
				t.Errorf("step %d: got an open gate: %t, with %+v, want %t", i, g.isOpen(), g.hindrance(), step.opens)
			}
		}
	})
}
