package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/source"
)

// truncatedServer is a database that has lost WAL or binlog.
type truncatedServer struct {
	source.Server

	refuses error // returned by RecoverFromLogLoss
	earlier source.Position
}

func (s *truncatedServer) RecoverFromLogLoss(
	_ context.Context, _, earlier source.Position, _ source.PipelineState,
) (source.Position, error) {
	s.earlier = earlier
	return "p9", s.refuses
}

// skippingLease records what was skipped.
type skippingLease struct {
	skippableLease

	skipped   []string
	overflows []time.Time
}

func (l *skippingLease) SlotOverflowTimes() []time.Time { return l.overflows }
func (l *skippingLease) SaveSlotOverflowTimes(_ context.Context, times []time.Time) error {
	l.overflows = times
	return nil
}

func (*skippingLease) Position() source.Position           { return "p5" }
func (*skippingLease) PositionMinutesAgo() source.Position { return "p4" }
func (l *skippingLease) SkipChangesUpTo(_ context.Context, p source.Position, cause string) error {
	l.skipped = append(l.skipped, string(p)+": "+cause)
	return nil
}

const lossLasts = time.Minute

var errSlotLost = source.WrapInLostError(&kafkasync.Fault{
	Class: kafkasync.Stop, What: "the slot is gone", Fix: "recover",
})

func newAutoRecovery(server *truncatedServer, kafka error) *autoRecovery {
	return &autoRecovery{
		source: server, grace: lossLasts, kafka: func(context.Context) error { return kafka },
		status: pipeline.NewStatus("shop"), log: slog.New(slog.DiscardHandler),
	}
}

func TestAutoRecovery_SkipsWALThatStaysMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, lease := &truncatedServer{}, &skippingLease{}
		r := newAutoRecovery(server, nil)

		began := time.Now()
		err := r.recoverIfLogLost(t.Context(), lease, errSlotLost)
		for kafkasync.ClassOf(err) == kafkasync.Wait {
			time.Sleep(10 * time.Second) //nolint:forbidigo // the bubble's time, between two runs
			err = r.recoverIfLogLost(t.Context(), lease, errSlotLost)
		}

		if took := time.Since(began); !errors.Is(err, errRecovered) || took != lossLasts {
			t.Fatalf("got %v after %v, want a recovery after %v", err, took, lossLasts)
		}
		if len(lease.skipped) != 1 ||
			!strings.HasPrefix(lease.skipped[0],
				"p9: the slot is gone (changes from an unknown time to 2000-01-01 00:01:00 UTC)") ||
			server.earlier != "p4" {
			t.Errorf("got %q and the server's position %s, want one dated loss up to p9, and p4",
				lease.skipped, server.earlier)
		}
	})
}

func TestAutoRecovery_SkipsPermanentlyUnreadableChangesWithoutGracePeriod(t *testing.T) {
	lease := &skippingLease{}
	unsendable := &source.LostError{
		Err: &kafkasync.Fault{Class: kafkasync.Stop, What: "a row is too large"}, After: "p6",
	}

	r := newAutoRecovery(&truncatedServer{}, errors.New("not asked"))
	if err := r.recoverIfLogLost(t.Context(), lease, unsendable); !errors.Is(err, errRecovered) {
		t.Errorf("got %v, want a recovery", err)
	}
	if len(lease.skipped) != 1 || !strings.HasPrefix(lease.skipped[0], "p6: a row is too large (") {
		t.Errorf("got %q, want one loss up to p6", lease.skipped)
	}
}

func TestAutoRecovery_IgnoresTemporarilyMissingWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lease := &skippingLease{}
		r := newAutoRecovery(&truncatedServer{}, nil)

		for range 10 {
			err := r.recoverIfLogLost(t.Context(), lease, errSlotLost)
			if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "to fix: wait: ") {
				t.Fatalf("got %v, want a wait that needs no operator", err)
			}
			time.Sleep(lossLasts / 2) //nolint:forbidigo // the bubble's time, between two runs
			reset := errors.New("connection reset")
			if err := r.recoverIfLogLost(t.Context(), lease, reset); !errors.Is(err, reset) {
				t.Fatalf("got %v, want %v", err, reset)
			}
			time.Sleep(lossLasts / 2) //nolint:forbidigo // as above
		}

		if len(lease.skipped) > 0 {
			t.Errorf("got %q skipped, want nothing", lease.skipped)
		}
	})
}

func TestAutoRecovery_RequiresReachableKafkaAndSameDatabaseServer(t *testing.T) {
	other := &kafkasync.Fault{Class: kafkasync.Stop, What: "the server has never had the log"}
	away := errors.New("no broker answers")
	for name, r := range map[string]struct {
		server *truncatedServer
		kafka  error
		want   error
	}{
		"without Kafka":     {&truncatedServer{}, away, away},
		"on another server": {&truncatedServer{refuses: other}, nil, other},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				lease := &skippingLease{}
				renewal := newAutoRecovery(r.server, r.kafka)
				_ = renewal.recoverIfLogLost(t.Context(), lease, errSlotLost)
				time.Sleep(lossLasts) //nolint:forbidigo // the bubble's time
				err := renewal.recoverIfLogLost(t.Context(), lease, errSlotLost)
				if !errors.Is(err, r.want) || len(lease.skipped) > 0 {
					t.Errorf("got %v and %q, want %v and nothing skipped", err, lease.skipped, r.want)
				}
			})
		})
	}
}

// A slot that keeps exceeding the retention limit must not be recreated immediately each time.
func TestAutoRecovery_BacksOffAfterSlotExceedsWALLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lease := &skippingLease{}
		overflow := &source.LostError{
			Err: &kafkasync.Fault{Class: kafkasync.Stop, What: "its log was removed"}, Overflow: true,
		}
		for i, want := range []time.Duration{lossLasts, time.Hour, 2 * time.Hour, 4 * time.Hour} {
			began := time.Now()
			// Use a new instance: the full disk may have crashed the node too.
			r := newAutoRecovery(&truncatedServer{}, nil)
			for !errors.Is(r.recoverIfLogLost(t.Context(), lease, overflow), errRecovered) {
				time.Sleep(10 * time.Second) //nolint:forbidigo // the bubble's time, between two runs
			}
			if took := time.Since(began); took != want {
				t.Errorf("loss %d: got a new slot after %v, want %v", i+1, took, want)
			}
		}

		time.Sleep(25 * time.Hour) //nolint:forbidigo // the bubble's time
		if backoffEnd := resumeTimeAfterWALLimit(lease.overflows, time.Now()); backoffEnd.After(time.Now()) {
			t.Errorf("got a pause until %v a day later, want none", backoffEnd)
		}
	})
}

func TestAutoRecovery_SkipsFinalLossAtOnceButKeepsBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lease := &skippingLease{}
		r := newAutoRecovery(&truncatedServer{}, nil)
		invalidated := &source.LostError{
			Err:      &kafkasync.Fault{Class: kafkasync.Stop, What: "the slot was invalidated"},
			Overflow: true,
			Final:    true,
		}

		if err := r.recoverIfLogLost(t.Context(), lease, invalidated); !errors.Is(err, errRecovered) {
			t.Errorf("first loss: got %v, want a recovery at once", err)
		}
		err := r.recoverIfLogLost(t.Context(), lease, invalidated)
		if kafkasync.ClassOf(err) != kafkasync.Wait || len(lease.skipped) != 1 {
			t.Errorf("second loss: got %v and %q, want a wait", err, lease.skipped)
		}
	})
}
