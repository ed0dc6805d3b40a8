package admin_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// rendezvousRaft blocks the first SaveBackfill until a second one arrives.
type rendezvousRaft struct {
	raftstore.Raft

	first atomic.Bool // the first call has arrived
	both  chan struct{}
}

func (r *rendezvousRaft) SaveBackfill(
	ctx context.Context, pipeline string, f raftstate.Backfill, closed []source.Gap,
) (raftstate.Backfill, error) {
	if r.first.Swap(true) {
		close(r.both)
	}
	select {
	case <-r.both:
		return r.Raft.SaveBackfill(ctx, pipeline, f, closed)
	case <-ctx.Done():
		return f, context.Cause(ctx)
	}
}

// Started sequentially, the backfills of thousands of tables would exceed a command's timeout.
func TestStartBackfill_StartsAllTablesConcurrentlyEvenIfClientDisconnects(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	m := &n.Pipelines[0]
	m.Backfills.Raft = &rendezvousRaft{Raft: n.Raft, both: make(chan struct{})}

	disconnected, disconnect := context.WithCancel(t.Context())
	disconnect()

	tables := []string{sourcetest.Items, sourcetest.Lines}
	started, err := m.Backfills.StartBackfills(disconnected, tables, api.StartBackfill{Rate: 5})
	if err != nil || len(started) != 2 || started[0].Table != tables[0] || started[1].Table != tables[1] ||
		len(n.State("shop").Backfills) != 2 {
		t.Fatalf("got %+v, %v, want a backfill for each table", started, err)
	}

	m.Backfills.Raft = n.Raft
	m.Backfills.Rate = 1000
	for rate, capped := range map[int]bool{1000: false, 1001: true} {
		got := n.MustExecute(t, api.StartBackfill{Pipeline: "shop", Table: sourcetest.Items, Rate: rate})
		if strings.Contains(got.Text, "capped at 1000 rows per second") != capped {
			t.Errorf("at %d rows a second: got %q, want a note on the cap only above 1000", rate, got.Text)
		}
	}
}

func TestStartBackfill_SaysWhatBecomesOfWithheldDeletes(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	withheld := backfill.Backfill{Kind: backfill.AutoRebuild, Table: sourcetest.Items, For: "a", State: backfill.Paused, Withheld: true}
	if _, err := n.Pipelines[0].Backfills.Save(t.Context(), withheld, nil); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		cmd  api.StartBackfill
		want string
	}{
		{api.StartBackfill{Table: sourcetest.Lines}, ""},
		{api.StartBackfill{Table: sourcetest.Items, Where: "id < 5"}, ""},
		{api.StartBackfill{Table: sourcetest.Items, For: "b", New: true}, "keeps the missing ones"},
		{api.StartBackfill{Table: sourcetest.Items}, "This approves the deletes"},
	} {
		tt.cmd.Pipeline = "shop"
		got := n.MustExecute(t, tt.cmd)

		if (got.Warning == "") != (tt.want == "") || !strings.Contains(got.Warning, tt.want) || !strings.HasSuffix(got.Text, got.Warning) {
			t.Errorf("%+v: got %q with the warning %q, want %q in both", tt.cmd, got.Text, got.Warning, tt.want)
		}
	}
}

// The status shows a backfill as failed if it has ended with an error.
func TestCancelBackfill_ClearsTheErrorOfTheCanceledBackfill(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	id := n.MustExecute(t, api.StartBackfill{Pipeline: "shop", Table: sourcetest.Items}).Backfills[0].ID
	store := n.Pipelines[0].Backfills
	blocked := store.View().Backfills[0]
	blocked.Error = "the user may not read items"

	if _, err := store.Save(t.Context(), blocked, nil); err != nil {
		t.Fatal(err)
	}

	got := n.MustExecute(t, api.ChangeBackfillState{ID: id, Do: "cancel"}).Backfills[0]
	if got.State != "canceled" || got.Error != "" {
		t.Errorf("got %+v, want it canceled, without an error", got)
	}
}

func TestCancelFailedBackfill_AllowsNewAutomaticRepair(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	store := n.Pipelines[0].Backfills
	failed := backfill.Backfill{
		Table: sourcetest.Items, Kind: backfill.Resend,
		State: backfill.Failed, Ended: time.Now(), Error: "Kafka refuses a row",
		Gaps: []source.Gap{{Table: sourcetest.Items, From: "1", To: "2", Cause: "a lost slot"}},
	}

	failed, err := store.Save(t.Context(), failed, nil)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := n.ExecuteCommand(t.Context(), api.ChangeBackfillState{ID: failed.ID, Do: "resume"}); err == nil {
		t.Error("got it resumed, want a refusal")
	}

	shown := api.Status{Backfills: n.MustExecute(t, api.ChangeBackfillState{ID: failed.ID, Do: "cancel"}).Backfills}
	if got := health.Evaluate(diagnosistest.Status(shown), time.Now()).Problems; len(got) != 0 {
		t.Errorf("got %+v, want no problem", got)
	}

	if got := store.View().Backfills[0]; got.State != backfill.Canceled || len(got.Gaps) != 0 {
		t.Errorf("got %+v, want it canceled, without gaps", got)
	}
}

func TestStartBackfill_RefusesMisplacedIDsAndUnknownConsumer(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	n.RefuseUnknownGroup = func(_ context.Context, name string) *kafkasync.Fault {
		return &kafkasync.Fault{What: "Kafka has no consumer group " + name}
	}
	one := []string{"1"}

	for want, cmd := range map[string]api.StartBackfill{
		"both ids and a condition":     {Table: sourcetest.Items, IDs: one, Where: "true"},
		"at most 1000 ids":             {Table: sourcetest.Items, IDs: make([]string, backfill.MaxIDs+1)},
		"has no consumer group indexr": {Table: sourcetest.Items, For: "indexr"},
	} {
		cmd.Pipeline = "shop"
		if _, err := n.ExecuteCommand(t.Context(), cmd); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
	}

	n.MustExecute(t, api.StartBackfill{Pipeline: "shop", Table: sourcetest.Items, IDs: []string{"1", "2", "1"}, For: "indexer-2", New: true})
	stored := slicesx.Filter(n.Pipelines[0].Backfills.View().Backfills, func(b backfill.Backfill) bool { return b.Kind == backfill.NamedIDs })
	if len(stored) != 1 || !slices.Equal(stored[0].IDs, []string{"1", "2"}) {
		t.Errorf("got %+v, want one backfill with each id once", stored)
	}
}
