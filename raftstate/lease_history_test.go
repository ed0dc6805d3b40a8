package raftstate

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

func TestPositionHistory_ReturnsCheckpointFromFiveToTenMinutesAgo(t *testing.T) {
	begin := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	var tr positionHistory
	at := map[source.Position]time.Duration{}

	for second := time.Duration(0); second < time.Hour; second += time.Second {
		p := source.Position(second.String())
		at[p] = second
		earlier := tr.recordPosition(p, begin.Add(second))
		old := second - at[earlier]
		if second >= historyInterval && (old < historyInterval || old > 2*historyInterval) {
			t.Fatalf("after %v: got the position of %v before, want %v to twice that", second, old, historyInterval)
		}
	}
}
