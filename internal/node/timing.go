package node

import (
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/backfill"
)

// Timing holds the intervals that are policy, and no bound on which safety depends.
type Timing struct {
	RecoverAfter      time.Duration // see supervisor.Recovery
	ReleaseDelayAfter time.Duration // see delays.New
	CheckTopicsEvery  time.Duration // see pipeline.Config
	Retention         time.Duration // see embedded.Config
	Backfill          backfill.Timing
}

// policyInterval replaces the default of all intervals in Timing. The end-to-end tests set it when they link their binary:
// -ldflags "-X github.com/kafkasync/kafkasync/internal/node.policyInterval=10s". Users have no way to set it.
var policyInterval string //nolint:gochecknoglobals // the linker can set nothing else

// DefaultTiming returns the intervals of this build.
func DefaultTiming() Timing {
	d, err := time.ParseDuration(policyInterval)
	retention := 3 * d // a consumer needs time to join its group before its first messages expire
	if err != nil {
		d, retention = time.Minute, time.Hour
	}
	return Timing{
		RecoverAfter: d, ReleaseDelayAfter: d, CheckTopicsEvery: d, Retention: retention,
		Backfill: backfill.Timing{QuietFor: d, RetryRefusedAfter: d},
	}
}

// timingOf returns the intervals of a node. An ephemeral node has no production data to protect.
func timingOf(cfg *config.Config) Timing {
	t := DefaultTiming()
	if cfg.Ephemeral {
		t.RecoverAfter, t.Backfill = 0, backfill.Timing{RetryRefusedAfter: time.Second, Unguarded: true}
	}
	return t
}
