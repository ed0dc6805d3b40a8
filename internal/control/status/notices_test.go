package status

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/source"
)

func TestOpenNotices_OnlyLaterBackfillOfWholeTableEndsNotice(t *testing.T) {
	const table = "public.sales"
	since := time.Now()
	earlier, later := since.Add(-time.Minute), since.Add(time.Minute)

	cases := []struct {
		name     string
		backfill backfill.Backfill
		want     int
	}{
		{"a later one", backfill.Backfill{Kind: backfill.Resend, Table: table, State: backfill.Done, Began: later}, 0},
		{
			"one that began earlier",
			backfill.Backfill{Kind: backfill.Resend, Table: table, State: backfill.Done, Began: earlier, Ended: later},
			1,
		},
		{"a running one", backfill.Backfill{Kind: backfill.Resend, Table: table, State: backfill.Running, Began: later}, 1},
		{"one of some rows", backfill.Backfill{Kind: backfill.Filtered, Table: table, State: backfill.Done, Began: later, Where: "id < 9"}, 1},
		{
			"one for one consumer",
			backfill.Backfill{Kind: backfill.Rebuild, Table: table, State: backfill.Done, Began: later, For: "indexer"},
			1,
		},
		{"one of another table", backfill.Backfill{Kind: backfill.Resend, Table: "public.visits", State: backfill.Done, Began: later}, 1},
	}

	notices := []source.Notice{{Table: table, Since: since}, {Table: "public.dropped", Since: since}}
	covered := []source.Coverage{{Table: table}, {Table: "public.visits"}}

	for _, c := range cases {
		if got := openNotices(notices, covered, []backfill.Backfill{c.backfill}); len(got) != c.want {
			t.Errorf("%s: got %+v, want %d notices", c.name, got, c.want)
		}
	}
}
