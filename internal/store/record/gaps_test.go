package record_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestNeedsRepairOf_OnlyQueueAwaitsRoutineRepair(t *testing.T) {
	for _, queue := range []bool{false, true} {
		d := record.Definition{Queue: queue}
		for kind, want := range map[source.GapKind]bool{
			source.GapMissed: true, source.GapColumns: true, source.GapInitial: false, source.GapCascade: queue,
		} {
			if got := d.NeedsRepairOf(source.Gap{Kind: kind}); got != want {
				t.Errorf("queue %t, kind %q: got %t, want %t", queue, kind, got, want)
			}
		}
	}
}
