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
				r.Loading, r.AfterLoad = 50*time.Millisecond, func() { statements++ }
				for i := range 3000 {
					if delayed {
						r.kafka.Publish(asDelayMessage(r.change(i, "old")))
					} else {
						r.update(0, 1, "hot")
					}
					r.kafka.Pass(10 * time.Millisecond) // publishing takes as long
				}
				r.update(3000, 3001, "edit")
				if r.kafka.Pass(3 * r.Loading); r.CountDifferences() > 0 {
					t.Error("an edit waits for the pause")
				}
				if r.kafka.Pass(time.Minute); statements < 55 || statements > 75 {
					t.Errorf("got %d statements in a minute, want those of 5%% of the time and the burst", statements)
				}
				r.wantCurrent()
			})
		})
	}
}
