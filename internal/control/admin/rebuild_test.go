package admin_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/consumerops"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// nodeWithConsumer returns a node whose status lists the consumer indexer, which reads both tables.
func nodeWithConsumer(t *testing.T) *admintest.Node {
	t.Helper()
	n := admintest.NewStreamingNode(t)
	n.ClusterStatus = func(context.Context) (api.Status, error) {
		return api.Status{
			ConsumersKnown: true,
			Pipelines: []api.Pipeline{{
				Name:   "shop",
				Tables: []string{sourcetest.Items, sourcetest.Lines},
				Topics: map[string]string{sourcetest.Items: "items", sourcetest.Lines: "lines"},
			}},
			Consumers: []api.Consumer{{
				Group:       "indexer",
				Topics:      []api.ConsumerTopic{{Topic: "items"}, {Topic: "lines"}},
				DeadLetters: []api.DeadLetters{{Topic: "dead", Open: 1}},
			}},
		}, nil
	}
	return n
}

func TestRebuildConsumer_RunsOnceAndIsSteeredAsOne(t *testing.T) {
	t.Parallel()
	n := nodeWithConsumer(t)
	n.MustExecute(t, api.StartBackfill{Pipeline: "shop", Table: sourcetest.Items, For: "other"})

	texts := slicesx.MapConcurrently(make([]int, 4), func(int) string {
		result, err := n.ExecuteCommand(t.Context(), api.RebuildConsumer{Group: "indexer"})
		if err != nil {
			t.Error(err)
		}
		return result.Text
	})
	if again := slicesx.Filter(texts, func(text string) bool { return strings.Contains(text, "start over") }); len(again) != 3 {
		t.Errorf("got %q, want all but one to start over", texts)
	}

	for _, step := range []struct {
		do   string
		want backfill.State
	}{{"pause", backfill.Paused}, {"resume", backfill.Running}, {"cancel", backfill.Canceled}} {
		n.MustExecute(t, api.ChangeBackfillState{For: "indexer", Do: step.do})

		got := slicesx.Map(n.Pipelines[0].Backfills.View().Backfills, func(b backfill.Backfill) backfill.State { return b.State })
		if want := []backfill.State{backfill.Running, step.want, step.want}; !slices.Equal(got, want) {
			t.Errorf("after %s: got %v, want %v", step.do, got, want)
		}
	}

	if refusal := n.ExpectRefusal(t, api.ChangeBackfillState{For: "indexer", Do: "pause"}); refusal.Code != api.NotFound {
		t.Errorf("got %v, want no unfinished backfill", refusal)
	}
}

func TestConsumerCommands_ReachOnlyListedGroupsAndTheirTopics(t *testing.T) {
	t.Parallel()
	n := nodeWithConsumer(t)
	n.Consumers = &consumerops.Commands{} // it has no brokers, and so fails otherwise

	for want, cmd := range map[string]api.Command{
		"no table that consumer nobody reads": api.RebuildConsumer{Group: "nobody"},
		"there is no consumer payroll":        api.SkipMessage{Group: "payroll", Topic: "items"},
		"reads no topic salaries":             api.SkipMessage{Group: "indexer", Topic: "salaries"},
		"reads no table public.item":          api.ExplainRow{Group: "indexer", Table: "public.item", ID: "1"},
		"no dead-letter topic items":          api.SettleLetters{Group: "indexer", Topic: "items", All: true},
		"either a key or all rows":            api.SettleLetters{Group: "indexer", Topic: "dead", Discard: true},
		"either approve or decline":           api.DecideDeletes{},
		"no deletes with the ID":              api.DecideDeletes{Approve: []string{""}},
	} {
		if got := n.ExpectRefusal(t, cmd).Error(); !strings.Contains(got, want) {
			t.Errorf("%+v: got %q, want %q", cmd, got, want)
		}
	}
}
