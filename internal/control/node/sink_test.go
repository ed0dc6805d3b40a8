package node

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

func TestKafkaStall_LogsOneWarningPerOutageButUpdatesStatusOnEveryError(t *testing.T) {
	var logged strings.Builder
	status := pipeline.NewStatus("shop")
	status.SetState(pipeline.Streaming, nil)
	stall := &kafkaStall{status: status, log: slog.New(slog.NewTextHandler(&logged, nil))}
	notify := stall.updateStatusAndLog
	lines := func() int { return strings.Count(logged.String(), "msg=") }

	for outage := 1; outage <= 2; outage++ {
		for _, err := range []error{
			errors.New("acknowledged nothing for 1s"), errors.New("unreachable"), errors.New("unreachable"),
		} {
			notify(err)
			if got := status.Snapshot(time.Now()); got.State != pipeline.Waiting || fmt.Sprint(got.Err) != err.Error() {
				t.Errorf("got state %s with %q, want waiting with %q", got.State, got.Err, err)
			}
			if got, want := lines(), 2*outage-1; got != want {
				t.Errorf("outage %d, %v: got %d lines, want %d", outage, err, got, want)
			}
		}

		for range 2 {
			notify(nil)
		}
		if got := status.Snapshot(time.Now()); got.State != pipeline.Streaming || got.Err != nil {
			t.Errorf("got state %s with %q, want streaming", got.State, got.Err)
		}
		if got, want := lines(), 2*outage; got != want {
			t.Errorf("after outage %d: got %d lines, want %d", outage, got, want)
		}
	}

	want := `level=WARN msg="the pipeline is waiting for Kafka" err="acknowledged nothing for 1s"`
	if strings.Count(logged.String(), want) != 2 ||
		strings.Count(logged.String(), `level=INFO msg="the pipeline is no longer waiting for Kafka"`) != 2 {
		t.Errorf("got %s, want a warning and an end for each outage", logged.String())
	}

	notify(errors.New("unreachable"))
	stall.closing = true
	notify(nil)
	if lines() != 5 {
		t.Errorf("got %s, want no end of the outage in which the sink is closed", logged.String())
	}
}
