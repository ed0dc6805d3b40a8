package kafka

import (
	"context"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

func TestStall_MereSilenceIsReportedLaterThanRefusal(t *testing.T) {
	for _, tt := range []struct {
		name      string
		lastError error
		want      time.Duration
	}{
		{"silence", nil, 3 * time.Second},
		{"our timeout", context.DeadlineExceeded, 3 * time.Second},
		{"librdkafka's timeout", ck.NewError(ck.ErrTimedOut, "no response", false), 3 * time.Second},
		{"a refusal", ck.NewError(ck.ErrTransport, "connection refused", false), time.Second},
	} {
		began := time.Now()
		reported := false
		s := &Sink{
			window: newInFlightWindow(), health: &Health{}, stall: stall{since: began},
			notify: func(error) { reported = true },
		}
		s.window.setLastError(tt.lastError)

		var silent time.Duration
		for !reported && silent < time.Minute {
			silent += flushTimeout
			if err := s.checkForStalledAcks(began.Add(silent)); err != nil {
				t.Fatal(err)
			}
		}

		if silent != tt.want {
			t.Errorf("%s: got a report after %v, want it after %v", tt.name, silent, tt.want)
		}
	}
}
