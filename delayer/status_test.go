package delayer

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// During a Kafka outage, offset polls fail and no message is resent, so Overdue grows.
func TestStatus_OverdueTimeGrowsDuringKafkaOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStatus(slog.New(slog.DiscardHandler))
		overdue := func(want ...time.Duration) {
			t.Helper()
			counts, _ := s.Snapshot()
			for i, c := range counts {
				if c.Overdue != want[i] {
					t.Errorf("%s: got %s overdue, want %s", c.Topic, c.Overdue, want[i])
				}
			}
		}

		due := time.Now()
		found := map[string]Counts{
			"a late":    {NextDue: due, Overdue: 2 * time.Second},
			"b soon":    {NextDue: due, Overdue: -5 * time.Second},
			"c nothing": {},
		}
		s.setPollResult(found, nil)
		<-time.After(time.Minute)
		overdue(2*time.Second, 0, 0) // as of the last offset poll: the message may have been re-sent since then

		s.setPollError(errors.New("away"))
		overdue(62*time.Second, 55*time.Second, 0)

		s.setPollResult(found, nil)
		overdue(2*time.Second, 0, 0)
	})
}
