package status

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// forgetCountersEvery is also the least time for which a counter shows its final value.
const forgetCountersEvery = 2 * time.Minute

// forgetCounters removes the series of tables and topics that are gone, until ctx ends. It runs on
// followers too, because a former leader keeps its counters.
func (c *Collector) forgetCounters(ctx context.Context) {
	for wait.For(ctx, wait.ClockAlignedPause(forgetCountersEvery)) {
		covered := cluster.CapturedTables(c.Peers.Status().Pipelines)

		for _, m := range c.Pipelines {
			topics := map[string]bool{}
			addTopicsOf(topics, m.Router, covered[m.Name])
			m.Status.ForgetCountersExcept(slicesx.Set(covered[m.Name]), topics)
		}
	}
}
