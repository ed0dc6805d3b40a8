package node

import (
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
)

// Timing holds a node's tunable intervals. Correctness does not depend on their values.
type Timing struct {
	RecoverAfter      time.Duration // see supervisor.Recovery
	ReleaseDelayAfter time.Duration // see delays.New
	CheckTopicsEvery  time.Duration // see pipeline.Config
	Retention         time.Duration // see embedded.Config
	RoutineEvery      time.Duration // see backfill.Pacing
	LastingAfter      time.Duration // see roster.LastingAfter
	Backfill          backfill.Timing
}

// DefaultTiming returns the default intervals.
func DefaultTiming() Timing {
	const interval, retention = time.Minute, time.Hour
	const routineEvery = time.Hour
	return Timing{
		RecoverAfter:      interval,
		ReleaseDelayAfter: interval,
		CheckTopicsEvery:  interval,
		Retention:         retention,
		RoutineEvery:      routineEvery,
		LastingAfter:      roster.LastingAfter,
		Backfill:          backfill.Timing{QuietFor: interval, RetryRefusedAfter: interval},
	}
}

// EmbeddedRetention returns how long the embedded broker keeps a message.
func EmbeddedRetention(cfg *config.Config) time.Duration {
	return max(DefaultTiming().Retention, 2*cfg.Kafka.Topics.Delay)
}

// timingOf returns the intervals for cfg. An ephemeral node gets no grace periods or delete guards,
// because it has no production data to protect.
func timingOf(cfg *config.Config) Timing {
	t := DefaultTiming()
	if cfg.Ephemeral {
		t.RecoverAfter = 0
		t.Backfill = backfill.Timing{RetryRefusedAfter: time.Second, Unguarded: true}
	}
	return t
}
