package node

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
)

func TestKeepWritable_RunsWhilePausedOrStopped(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	inspections := func(when string) {
		t.Helper()
		before := w.log.protected.Load()
		w.eventually(t, "a look at the tables "+when, func() bool { return w.log.protected.Load() > before })
	}
	w.start(t)
	w.until(t, pipeline.Streaming)
	if n := w.log.protected.Load(); n != 0 {
		t.Errorf("got %d looks while the pipeline streams, want none: the source does it", n)
	}
	w.command(t, api.Pause{Pipeline: "shop"})
	inspections("during a pause")
	w.command(t, api.Resume{Pipeline: "shop"})
	w.until(t, pipeline.Streaming)
	w.breakDown(t, "a row that cannot be read")
	inspections("after a stop")
}
