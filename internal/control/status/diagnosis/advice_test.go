package diagnosis

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestFix_FitsTheBroker(t *testing.T) {
	unreachable := condition.Condition{Text: condition.Text{Reason: faultkind.KafkaUnreachable, Fix: "start Kafka"}}

	for embedded, want := range map[bool]string{false: "start Kafka", true: "the embedded broker"} {
		f := &Facts{Embedded: embedded, Record: &record.Record{}}
		if got := f.accept(unreachable, &record.Report{})[0].Fix; !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestUncapturedTables_GroupByKindWhateverTheWording(t *testing.T) {
	var p api.Pipeline
	for _, fault := range []kafkasync.Fault{
		*new(kafkasync.Fault{Subject: "a", Kind: faultkind.Unlogged, What: "some words"}).WithFix("skip it" + step.Instead(", or ") + "log it"),
		{Subject: "b", Kind: faultkind.NoKey, What: "some words", Fix: "add a key"},
		*new(kafkasync.Fault{Subject: "c", Kind: faultkind.Unlogged, What: "other words"}).WithFix("omit it" + step.Instead("; ") + "log it"),
	} {
		p.Uncaptured = append(p.Uncaptured, api.NewUncapturedTable(fault.Subject, &fault))
	}

	got := uncapturedTables(&p, nil)
	if len(got) != 2 || !slices.Equal(got[0].Tables, []string{"a", "c"}) || strings.Count(got[0].Fix, "skip: true") != 2 {
		t.Errorf("got %+v, want one condition with the skip rules of a and c, and one for b", got)
	}
}
