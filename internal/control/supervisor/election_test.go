package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
)

// deposedRaft is a node that has lost leadership, and so grants no lease.
type deposedRaft struct{ Raft }

func (deposedRaft) Status() raftstate.Status { return raftstate.Status{ID: "a", Leader: "b"} }

func (deposedRaft) HoldLease(ctx context.Context, _ string, _ func(context.Context, *raftstate.Lease) error) error {
	<-ctx.Done()
	return context.Cause(ctx)
}

// The node accepts the command as the leader, and is deposed while the pipeline stops.
func TestAdminCommand_IsHandedBackIfLeadershipIsLostBeforeItBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{
			Name:   "shop",
			Raft:   deposedRaft{},
			Status: pipeline.NewStatus("shop"),
			Logger: slog.New(slog.DiscardHandler),
		})
		go s.Run(t.Context())

		began := time.Now()
		err := s.Submit(t.Context(), noOpCommand)

		if took := time.Since(began); !errors.Is(err, cluster.ErrRepeatable) || took > time.Second {
			t.Errorf("got %v after %s, want ErrRepeatable at once", err, took)
		}
	})
}
