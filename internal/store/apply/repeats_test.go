package apply

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
)

func TestRepeats_AreLoadedWithinBudgetAndDelayNoEdit(t *testing.T) {
	for name, delayed := range map[string]bool{"a hot row": false, "delay messages": true} {
		t.Run(name, func(t *testing.T) {
			withConsumer(t, 3001, func(r *consumerFixture) {
				r.handler.cfg.Repeats = pace.NewBudget(0.05)
				statements := 0
				r.Loading = 50 * time.Millisecond
				r.AfterLoad = func() { statements++ }

				for i := range 3000 {
					if delayed {
						r.kafka.Publish(asDelayMessage(r.change(i, "old")))
					} else {
						r.update(0, 1, "hot")
					}
					r.kafka.Pass(10 * time.Millisecond) // publishing takes as long
				}

				r.update(3000, 3001, "edit")
				r.kafka.Pass(3 * r.Loading)
				if r.CountDifferences() > 0 {
					t.Errorf("got %d stale documents, want the edit written without a pause", r.CountDifferences())
				}

				r.kafka.Pass(time.Minute)
				if statements < 55 || statements > 75 {
					t.Errorf("got %d statements in a minute, want those of 5%% of the time and the burst", statements)
				}

				r.requireCaughtUp()
			})
		})
	}
}
