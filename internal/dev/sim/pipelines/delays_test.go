package pipelines

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestBackfill_HasDelayMessagesOnlyAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, "tables: [{match: public.*, delay: 5m}]")
		defer s.Shutdown()
		s.Insert(50)
		s.Start("a", "b", "c")
		s.AwaitCluster()
		sim.Sleep(10 * time.Second)

		resend := func() (rows, delayed int) {
			before := len(s.Kafka.Records())
			s.Execute("a", "backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items"})
			sim.Sleep(10 * time.Second)

			sent := slicesx.Filter(s.Kafka.Records()[before:], func(m sinktest.Record) bool { return m.Op == kafkasync.Refreshed })
			return len(sent), len(slicesx.Filter(sent, func(m sinktest.Record) bool { return m.Delay > 0 }))
		}

		if rows, delayed := resend(); rows < 50 || delayed > 0 {
			t.Errorf("in the first run: got %d rows, of which %d await a delay message, want all rows and none", rows, delayed)
		}

		s.Execute("a", "pipelines/shop/pause", api.Pause{})
		s.Execute("a", "pipelines/shop/resume", api.Resume{})
		if rows, delayed := resend(); rows < 50 || delayed < 50 {
			t.Errorf("after a restart: got %d rows, of which %d await a delay message, want all rows twice", rows, delayed)
		}
	})
}
