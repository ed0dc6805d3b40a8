package status

import (
	"context"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestGroupWithoutMembers_RunsWhileItsOffsetsKeepAdvancing(t *testing.T) {
	withMonitor(t, 1, func(m *monitored) {
		var done int64
		m.monitor.ask = func(context.Context, kafka.GroupQuery) (kafka.GroupListing, error) {
			return kafka.GroupListing{Groups: []kafka.Group{{Name: "flink", Topics: []kafka.GroupTopic{{Topic: "products", Done: done}}}}}, nil
		}

		var runsForRoster bool
		m.monitor.remember = func(_ context.Context, p roster.Poll) (roster.Unwatched, error) {
			runsForRoster = p.Groups[0].Running
			return roster.Unwatched{}, nil
		}

		for _, step := range []struct {
			name     string
			advance  int64
			lasts    time.Duration
			wantRuns bool
		}{
			{"at first", 0, time.Minute, false},
			{"after a reset", 5, time.Minute, false},
			{"after a second commit", 5, time.Minute, true},
			{"after a long silence", 0, commitWindow, false},
		} {
			done += step.advance
			if got := m.pass(step.lasts).Consumers[0].Running; got != step.wantRuns || runsForRoster != step.wantRuns {
				t.Errorf("%s: got running = %t, and %t for rebuilds, want %t", step.name, got, runsForRoster, step.wantRuns)
			}
		}
	})
}
