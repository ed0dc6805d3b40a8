package node

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
)

func TestALossThatAFollowerHasCountedIsAcknowledged(t *testing.T) {
	w := newDelaysWorld(t)
	pair := w.pair("t", time.Hour)
	w.publish("t", time.Hour)
	for partition := range int32(2) {
		if err := w.kafka.DeleteRecords("t", partition, -1); err != nil {
			t.Fatal(err)
		}
	}
	w.book.set(pair)
	w.shows("t", time.Hour, "a lost message", func(d api.Delay) bool { return d.Lost == 1 && d.Acknowledged == 0 })

	f := newFleet(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	f.nodes["b"].report.delays, f.gone["c"] = w.delays, true
	for _, want := range []string{"The loss of 1 delay message is acknowledged. Node c did not answer", "No lost delay message is left"} {
		if result, err := f.nodes["b"].operator.Operate(t.Context(), api.Acknowledge{}); err != nil || !strings.HasPrefix(result.Text, want) {
			t.Errorf("got %q (%v), want %q", result.Text, err, want)
		}
	}
	merged := mergeDelays("a", []nodeDelays{{"a", []api.Delay{{Topic: "t", DelayMS: 3600000}}}, {"b", w.delays.status()}})
	if len(merged) != 1 || merged[0].Lost != 1 || merged[0].Acknowledged != 1 {
		t.Errorf("got %+v, want the loss still counted, and acknowledged", merged)
	}
	if want := `level=INFO msg="an operator's order was carried out" node=a order="kafkasync acknowledge"`; !strings.Contains(f.log.String(), want) {
		t.Errorf("got the log %s, want %s", &f.log, want)
	}
}
