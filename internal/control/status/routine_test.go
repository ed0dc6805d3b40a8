package status

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

func TestCountOpenGaps_CountsRoutineGapOnlyIfNothingWillRepairIt(t *testing.T) {
	routine := []source.Gap{{Table: "t", To: "1", Kind: source.GapPartition}}
	repair := func(state backfill.State) []backfill.Backfill {
		return []backfill.Backfill{{Table: "t", Kind: backfill.Repair, State: state, Gaps: routine}}
	}

	for name, c := range map[string]struct {
		backfills []backfill.Backfill
		mode      backfill.AutoStartMode
		want      int
	}{
		"it waits for its turn": {nil, backfill.All, 0},
		"its repair runs":       {repair(backfill.Running), backfill.All, 0},
		"its repair is paused":  {repair(backfill.Paused), backfill.All, 1},
		"that of an earlier gap is paused": {
			[]backfill.Backfill{{Table: "t", Kind: backfill.Repair, State: backfill.Paused}}, backfill.All, 1,
		},
		"it was canceled":   {repair(backfill.Canceled), backfill.Gaps, 1},
		"backfills are off": {nil, backfill.Off, 1},
	} {
		if got := countOpenGaps(routine, c.backfills, c.mode); got != c.want {
			t.Errorf("%s: got %d open gaps, want %d", name, got, c.want)
		}
	}
}

func TestConsumedTopics_AssumesConsumersIfGroupsCannotBeListedForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newLeader("t")
		c.consumers.topics = func() map[string]bool { return map[string]bool{"t": true} }
		c.consumers.ask = func(context.Context, kafka.GroupQuery) (kafka.GroupListing, error) {
			return kafka.GroupListing{}, errors.New("access denied")
		}

		for _, want := range []bool{false, true} {
			_ = c.consumers.pollOnce(t.Context()) // it fails
			if got := c.ConsumedTopics()("t"); got != want {
				t.Errorf("got consumed = %t, want %t", got, want)
			}
			wait.For(t.Context(), 2*maxUncheckedTime)
		}
	})
}

func TestConsumedTopics_IncludesThoseOfShareGroups(t *testing.T) {
	c, _ := newLeader("t")
	c.consumers.topics = func() map[string]bool { return map[string]bool{"t": true, "u": true} }
	c.consumers.ask = func(context.Context, kafka.GroupQuery) (kafka.GroupListing, error) {
		return kafka.GroupListing{ShareTopics: map[string]bool{"t": true}}, nil
	}

	if err := c.consumers.pollOnce(t.Context()); err != nil {
		t.Fatal(err)
	}
	if isConsumed := c.ConsumedTopics(); !isConsumed("t") || isConsumed("u") {
		t.Errorf("got t: %t and u: %t, want only the share group's topic", isConsumed("t"), isConsumed("u"))
	}
}
