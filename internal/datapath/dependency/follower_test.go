package dependency_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestHandleDDL_ReconcilesOnlyIndexesThatHaveStartedLoading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.generations[0].Started = false
		r.start()

		alter := func(table, commit string) {
			r.HandleDDL([]source.Alteration{{Table: table, Commit: source.Commit{Pos: commit}}})
		}

		alter(products, "before the start")
		r.locked(func() { r.generations[0].Started = true })
		alter("public.other", "unread")
		r.advance(0)

		alter(products, "x")
		r.advance(0)
		alter(variants, "y")
		r.advance(0)
		if r.JobsDoneUpTo(r.LastQueuedJobID()) {
			t.Error("got a free checkpoint, want it held until the request for a pass is stored")
		}

		r.advance(2 * time.Second)
		r.wantList("passes", &r.passes, products+" was altered or replaced @x", variants+" was altered or replaced @y")
	})
}

func TestHandleDDL_ReconcilesOnlyForViewsAndFunctionsThatTheQueryUses(t *testing.T) {
	for _, c := range []struct {
		ddl  source.Alteration
		want []string
	}{
		{source.Alteration{View: "shop.rate"}, []string{"shop.rate was redefined @x"}},
		{source.Alteration{Function: "shop.GROSS"}, []string{"shop.GROSS was redefined @x"}},
		{source.Alteration{View: "other.rate"}, nil},
		{source.Alteration{View: "shop.gross"}, nil},
		{source.Alteration{Function: "shop.rate"}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTrackerFixture(t)
			r.generations[0].Trace.Views = []string{"shop.rate"}
			r.generations[0].Trace.Functions = []string{"gross"}
			r.start()

			c.ddl.Commit.Pos = "x"
			r.HandleDDL([]source.Alteration{c.ddl})
			r.advance(time.Minute)

			r.wantList("passes", &r.passes, c.want...)
		})
	}
}

func TestHandleDDL_StartsNoPassForUnusedNewColumns(t *testing.T) {
	for _, c := range []struct {
		used, added []string
		passes      int
	}{
		{[]string{"id", "größe"}, []string{"note", "rank"}, 0},
		{[]string{"id", "name"}, []string{"note", "NAME"}, 1},
		{[]string{"id", "größe"}, []string{"gr\xf6\xdfe"}, 1}, // from a latin1 client
		{[]string{"id"}, nil, 1},
		{nil, []string{"note"}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTrackerFixture(t)
			for i := range r.generations[0].Trace.Tables {
				r.generations[0].Trace.Tables[i].Used = c.used
			}
			r.start()

			r.HandleDDL([]source.Alteration{{Table: variants, Added: c.added}})
			r.advance(time.Minute)

			r.locked(func() {
				if len(r.passes) != c.passes {
					t.Errorf("adding %q to %q: got the passes %q, want %d", c.added, c.used, r.passes, c.passes)
				}
			})
		})
	}
}

func TestTracker_HandlesUpdateWhoseOldAndNewRowsOnlyLookEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		touch := route.TouchRule{
			Table: products, Columns: []route.Column{{Name: "id", Source: "parent"}},
			Changed: []string{"name"},
		}
		update := &source.Change{
			Table: tableOf(variants), Op: kafkasync.Updated, Old: row("1 7 0 0"),
			New: row("1 7 0 0"), Concealed: true,
		}
		update.Table.PrimaryKey = []string{"id"}
		touching := newTrackerFixture(t, route.Rule{Match: products},
			route.Rule{Match: variants, Touches: []route.TouchRule{touch}})
		if _, err := touching.router.AppendTouchMessages(nil, &touching.buf, update); err != nil ||
			len(touching.router.CombineTouchQueries(&touching.buf.TouchQueries)) != 1 {
			t.Errorf("got %v, want one touch query for a concealed update", err)
		}

		r := newTrackerFixture(t)
		r.start()
		if got := r.AppendDocumentMessages(nil, &r.buf, update); len(got) != 1 {
			t.Errorf("got %d messages for a concealed update, want 1", len(got))
		}

		lossy := tableOf(variants)
		lossy.Lossy = []string{"parent"}
		direct := r.change(lossy, kafkasync.Created, "", "1 8 0 0", "x")
		r.advance(0)
		r.locked(func() {
			if len(direct) > 0 || len(r.passes) != 1 {
				t.Errorf("got the messages %q and the passes %q for a lossy input, want only a pass", direct, r.passes)
			}
		})
	})
}

func TestTracker_RepublishesDocumentOnlyIfQueryMentionsUpdatedColumn(t *testing.T) {
	for want, mentioned := range [][]string{nil, {"counter"}} {
		synctest.Test(t, func(t *testing.T) {
			r := newTrackerFixture(t)
			for i := range r.generations[0].Trace.Tables {
				r.generations[0].Trace.Tables[i].Mentioned = mentioned
			}
			r.start()

			if got := r.change(tableOf(variants), kafkasync.Updated, "1 7 0 0", "1 7 0 1", "x"); len(got) != want {
				t.Errorf("with the mentioned columns %q: got the messages %q, want %d", mentioned, got, want)
			}
		})
	}
}

func TestTracker_SkipsRowThatFailsFilterBeforeAndAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		for i := range r.generations[0].Trace.Tables {
			r.generations[0].Trace.Tables[i].Filters = []source.Filter{{Column: "name", Values: []string{"5"}}}
		}
		r.start()

		for _, c := range []struct {
			op       kafkasync.Op
			old, now string
			want     int
		}{
			{kafkasync.Created, "", "1 7 4 0", 0},
			{kafkasync.Created, "", "1 7 5 0", 1},
			{kafkasync.Created, "", "1 7 ? 0", 1},
			{kafkasync.Updated, "1 7 4 0", "1 8 ~ 0", 0},
			{kafkasync.Updated, "1 7 4 0", "1 7 5 0", 1},
			{kafkasync.Updated, "1 7 5 0", "1 7 4 0", 1},
			{kafkasync.Updated, "1 7 - 0", "1 7 4 0", 1},
			{kafkasync.Deleted, "1 7 4 0", "", 0},
			{kafkasync.Deleted, "1 7 5 0", "", 1},
		} {
			if got := r.change(tableOf(variants), c.op, c.old, c.now, c.old+" to "+c.now); len(got) != c.want {
				t.Errorf("%q to %q: got the messages %q, want %d", c.old, c.now, got, c.want)
			}
		}

		if got := r.change(tableOf(variants, "name"), kafkasync.Updated, "", "1 7 4 0", "x"); len(got) != 1 {
			t.Errorf("got the messages %q without the old value, want one", got)
		}

		r.change(tableOf(settings), kafkasync.Created, "", "1 7 4 0", "x")
		r.advance(0)
		r.change(tableOf(settings), kafkasync.Truncated, "", "", "y")
		r.advance(0)
		r.wantList("passes", &r.passes, settings+" was truncated @y")
	})
}
