package database

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

var errReplaying = errors.New("behind, but replaying")

type failingReplica struct {
	source.Replicated

	err error
}

func (r failingReplica) ReaderOnReplica(context.Context, time.Duration) (source.Documents, error) {
	if errors.Is(r.err, errReplaying) {
		return nil, source.ReplicaBehindError{At: source.Position(time.Now().String())}
	}
	return nil, r.err
}

func TestThrottle_OnlyLagHoldsIndefinitely(t *testing.T) {
	for err, want := range map[error][2]bool{
		nil: {}, errors.ErrUnsupported: {}, errReplaying: {true, true},
		source.ReplicaBehindError{At: "stopped"}: {true, false}, errors.New("promoted"): {true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			check := replicaLagCheck(failingReplica{err: err}, time.Second)
			first := check(t.Context()).Why
			wait.For(t.Context(), replicaGrace)
			if later := check(t.Context()).Why; [2]bool{first != "", later != ""} != want {
				t.Errorf("%v: got %q and later %q, want reasons: %v", err, first, later, want)
			}
		})
	}
}
