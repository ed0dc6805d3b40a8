package leader

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/backfill/raftstore"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

func TestAWaitSaysWhyItFails(t *testing.T) {
	w := newStoreWorld(t)
	for want, o := range map[int]api.WaitStore{
		api.NotFound: {Store: "serach"},
		api.Invalid:  {Store: "search", TimeoutSeconds: 21},
		api.TimedOut: {Store: "search", TimeoutSeconds: 0.02},
	} {
		var refusal *api.Refusal
		if _, err := w.Wait(t.Context(), o); !errors.As(err, &refusal) || refusal.Code != want {
			t.Errorf("%+v: got %v, want the status %d", o, err, want)
		} else if want == api.TimedOut && !strings.Contains(err.Error(), "the initial load or reindex to complete: no process is running the store") {
			t.Errorf("got %v, want the step and the store's error", err)
		}
	}
}

func TestAWaitNamesTheCommandThatClosesAGap(t *testing.T) {
	w := newStoreWorld(t)
	const table = "public.products"
	err := w.raft.Hold(t.Context(), "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return l.Cover(ctx, []source.Coverage{{Table: table, ID: "1"}}, []source.Gap{{Table: table, To: "p1", Cause: "a lost slot"}})
	})
	if err != nil {
		t.Fatal(err)
	}
	shop := &supervisor.Pipeline{Name: "shop", Backfills: &raftstore.Store{Pipeline: "shop", Mode: backfill.Off, Raft: w.raft}}
	err = (&waiter{Leader: w.Leader, name: "search", state: &waits{}}).lookedUp(t.Context(), shop, table)
	if want := "kafkasync backfill start shop --table " + table; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestAWaitSharesALaterOneAndNamesWhatItDoesNotCover(t *testing.T) {
	w := newStoreWorld(t)
	w.newest("1", "query")
	w.edit(func(r *record.Record) {
		r.Served, r.Next = r.Next, nil
		r.Served.Refused, r.Served.Passes.Regular = []record.Refusal{{ID: "7"}}, "now()"
	})
	h, _ := w.of("search", nil)
	h.waits.covered = time.Now()
	if _, err := w.Wait(t.Context(), api.WaitStore{Store: "search", TimeoutSeconds: 0.02}); err == nil {
		t.Error("got no error, want that an earlier wait covers no later call")
	}
	h.waits.covered = time.Now().Add(time.Hour)
	got, err := w.Wait(t.Context(), api.WaitStore{Store: "search"})
	if err != nil || len(got.Except) != 2 || !strings.Contains(got.Text, `"7"`) || !strings.Contains(got.Text, "now()") {
		t.Errorf("got %+v, %v, want the refused document and the untraced changes named", got, err)
	}
}
