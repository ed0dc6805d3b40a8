package capture

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestTracker_DropsTableWhoseCopyDoesNotCome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := NewState(sourcetest.Columns{}, false, slog.New(slog.DiscardHandler)).NewTracker(sourcetest.NewState(), nil,
			&binlog.Position{}, &Listing{})
		if err := c.OnTableCreated(ctx, "shop.t", true); err != nil {
			t.Fatal(err)
		}

		c.Vacancies.Open("shop.t")
		if mayAdvance, err := c.Flush(ctx, false); mayAdvance || err != nil || !c.IsStored("shop.t") {
			t.Errorf("got %t and %v, want the table to stay, and the checkpoint to wait", mayAdvance, err)
		}

		wait.For(ctx, time.Until(c.FlushDeadline()))
		if mayAdvance, err := c.Flush(ctx, false); !mayAdvance || err != nil || c.IsStored("shop.t") {
			t.Errorf("got %t and %v, want the table dropped, and the checkpoint to advance", mayAdvance, err)
		}
	})
}
