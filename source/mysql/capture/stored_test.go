package capture

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// countingState counts the writes of the list of captured tables.
type countingState struct {
	source.PipelineState

	writes int
}

func (s *countingState) SaveCapturedTables(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	s.writes++
	return s.PipelineState.SaveCapturedTables(ctx, covered, gaps)
}

func TestTracker_WritesLongListOnceForTablesCreatedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const existing, created = 1000, 20
		ctx := t.Context()

		var tables []string
		for i := range existing {
			tables = append(tables, fmt.Sprintf("tenant_%d.products", i))
		}
		memory := &countingState{PipelineState: sourcetest.NewState()}
		if err := memory.PipelineState.SaveCapturedTables(ctx, InitialCapturedTables(nil, tables), nil); err != nil {
			t.Fatal(err)
		}

		c := NewState(sourcetest.Columns{}, false, slog.New(slog.DiscardHandler)).NewTracker(memory, nil, &binlog.Position{},
			&Listing{Tables: tables})
		for i := range created {
			table := fmt.Sprintf("young.t%d", i)
			if err := c.OnTableCreated(ctx, table, true); err != nil || !c.IsStored(table) {
				t.Fatalf("got %v, want %s captured at once", err, table)
			}
		}

		if mayAdvance, err := c.Flush(ctx, false); mayAdvance || err != nil {
			t.Errorf("got %t and %v, want the checkpoint to wait for the list", mayAdvance, err)
		}

		wait.For(ctx, gapFlushInterval)
		mayAdvance, err := c.Flush(ctx, false)
		if got := len(memory.CapturedTables()); !mayAdvance || err != nil || got != existing+created || memory.writes != 2 {
			t.Errorf("got %t, %v and %d tables after %d writes, want all tables after 2", mayAdvance, err, got, memory.writes)
		}
	})
}
