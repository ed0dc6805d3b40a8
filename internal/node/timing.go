package node

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/backfill"
)

// Timing holds the intervals that are policy, and no bound on which safety depends.
type Timing struct {
	RecoverAfter      time.Duration // see supervisor.Recovery
	ReleaseDelayAfter time.Duration // see delays.New
	CheckTopicsEvery  time.Duration // see pipeline.Config
	Backfill          backfill.Timing
}

// policyInterval replaces the default of all intervals in Timing. The end-to-end tests set it when they link their binary:
// -ldflags "-X github.com/kafkasync/kafkasync/internal/node.policyInterval=10s". Users have no way to set it.
var policyInterval string //nolint:gochecknoglobals // the linker can set nothing else

func defaultTiming() Timing {
	d, err := time.ParseDuration(policyInterval)
	if err != nil {
		d = time.Minute
	}
	return Timing{RecoverAfter: d, ReleaseDelayAfter: d, CheckTopicsEvery: d, Backfill: backfill.Timing{QuietFor: d, RetryRefusedAfter: d}}
}
