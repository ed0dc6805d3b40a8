package capture

import (
	"log/slog"
	"testing"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestQueueGap_KeepsTheStricterKindInEitherOrder(t *testing.T) {
	const table = "shop.items"
	strictestFirst := []source.GapKind{source.GapMissed, source.GapMigration, source.GapColumns, source.GapCascade, source.GapUnfollowed}

	for i, first := range strictestFirst {
		for j, second := range strictestFirst {
			state := NewState(sourcetest.Columns{}, false, slog.New(slog.DiscardHandler))
			tracker := state.NewTracker(sourcetest.NewState(), nil, &binlog.Position{}, &Listing{Tables: []string{table}})

			tracker.QueueGapOfKind(t.Context(), first, "first", table)
			tracker.QueueGapOfKind(t.Context(), second, "second", table)
			if got, want := tracker.pendingGaps[table].Kind, strictestFirst[min(i, j)]; got != want {
				t.Errorf("%q and then %q: got %q, want %q", first, second, got, want)
			}
		}
	}
}
