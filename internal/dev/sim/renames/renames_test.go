package renames

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const (
	goods    = "public.goods"
	wildcard = "{match: public.*, delay: 0}"
	named    = "{match: public.items, delay: 0}"
)

func isAny(kafkasync.Message) bool        { return true }
func isSweep(m kafkasync.Message) bool    { return m.Sweep > 0 }
func isTruncate(m kafkasync.Message) bool { return m.Op == kafkasync.Truncated }

func TestRenamedTable_KeepsItsFormerNameWhileViewHasIt(t *testing.T) {
	run(t, items, wildcard, func(w *world) {
		w.rename(goods)
		w.setViews(items)
		early := w.insert()
		w.settle()
		w.expectCount("items", items, early, 1)

		w.restart(wildcard)
		row := w.insert()
		w.expectCount("items", items, row, 1)
		w.expectCount("goods", goods, row, 1)
		w.expectProblems()

		w.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Items}}})
		sim.Sleep(5 * time.Second)
		w.expectCount("items", items, isTruncate, sim.Partitions)

		w.setViews()
		w.settle()
		row = w.insert()
		w.expectCount("items", items, row, 0)
		w.expectCount("goods", goods, row, 1)
	})
}

func TestRenamedTable_KeepsRuleThatNamesItThroughRenamesAndLostLog(t *testing.T) {
	run(t, items, named, func(w *world) {
		w.rename(goods)
		w.settle()
		w.rename("public.wares")
		early := w.insert()
		w.settle()

		w.expectCount("items", items, early, 1)
		w.expectCount("items", items, w.insert(), 1)
		w.expectCount("wares", "public.wares", isAny, 0)
		w.expectProblems("the rule for public.items matches no table, but still applies to public.wares")

		var lost func(kafkasync.Message) bool
		w.LoseSlotBefore(func() { lost = w.insert() })
		w.settle()
		w.expectCount("items", items, lost, 1)

		w.restart("{match: public.wares, topic: items, delay: 0}")
		row := w.insert()
		w.expectCount("items", items, row, 0)
		w.expectCount("items", "public.wares", row, 1)
		w.expectProblems()
	})
}

func TestRenamedTable_IsPublishedOnceIfBothNamesHaveOneTopic(t *testing.T) {
	run(t, items, "{match: public.items, topic: items, delay: 0}, {match: public.goods, topic: items, delay: 0}", func(w *world) {
		w.expectProblems()
		before := w.count("items", items, isAny)

		w.rename(goods)
		w.setViews(items)
		w.settle()

		w.expectCount("items", goods, w.insert(), 1)
		w.expectCount("items", items, isAny, before)
		w.expectProblems()
	})
}

func TestRenamedTable_GivesItsDropToItsFormerName(t *testing.T) {
	run(t, items, named+", {match: public.order_lines}", func(w *world) {
		w.rename(goods)
		w.settle()
		w.rename("")
		w.settle()

		w.Execute("a", "tables/forget", api.ForgetTable{Pipeline: "shop", Table: items, Truncate: true})
		w.settle()
		w.expectCount("items", items, isTruncate, sim.Partitions)
		w.expectProblems("a rule matches no table: the database has no public.items")
	})
}

func TestRenamedTable_LeavesNameThatOnlyWildcardMatches(t *testing.T) {
	run(t, items, wildcard, func(w *world) {
		before := w.count("items", items, isAny)
		w.rename(goods)
		w.settle()

		w.expectCount("goods", goods, w.insert(), 1)
		w.expectCount("items", items, isAny, before)
		w.expectProblems()
	})
}

func TestRenamedTable_GetsNoFormerNameInQuickSwap(t *testing.T) {
	run(t, items, named, func(w *world) {
		epoch := w.Status().Pipelines[0].Epoch
		w.rename(goods)
		sim.Sleep(3 * time.Second)
		w.rename(items)
		w.settle()

		if got := w.Status().Pipelines[0].Epoch; got != epoch {
			w.T.Errorf("got the epoch %d, want the run of epoch %d to continue", got, epoch)
		}
		w.expectProblems()
	})
}

func TestSkipRule_FollowsItsTableUntilRuleNamesIt(t *testing.T) {
	const skip = "{match: public.items, skip: true}, "

	run(t, items, skip+wildcard, func(w *world) {
		w.rename(goods)
		w.rename("public.wares")
		w.restart(skip + wildcard)
		row := w.insert()

		w.expectCount("wares", "public.wares", isAny, 0)
		w.expectProblems("renamed from public.items to public.goods and public.items to public.wares")

		w.restart("{match: public.wares, delay: 0}, " + wildcard)
		w.expectCount("wares", "public.wares", row, 1)
		w.expectProblems()
	})
}

func TestSkipRule_DoesNotFollowToCapturedNameNorWithWildcard(t *testing.T) {
	run(t, goods, "{match: public.items, skip: true}, {match: public._*, skip: true}, "+wildcard, func(w *world) {
		w.rename(items)
		w.rename(goods)
		w.settle()
		w.expectCount("goods", goods, w.insert(), 1)

		w.rename("public._copy")
		w.rename("public.wares")
		w.settle()
		w.expectCount("wares", "public.wares", w.insert(), 1)
	})
}

func TestWildcard_WithholdsCredentialThroughRenameUntilRuleNamesIt(t *testing.T) {
	const sessions = "public.sessions"

	run(t, sessions, wildcard, func(w *world) {
		row := w.insert()
		w.restart(wildcard)
		w.expectCount("sessions", sessions, isAny, 0)
		w.expectProblems("withholds the tables whose keys look like credentials: public.sessions.id")

		w.rename(goods)
		w.insert()
		w.settle()
		w.expectCount("goods", goods, isAny, 0)
		w.expectProblems("public.goods.id")

		w.restart("{match: public.goods, delay: 0}, " + wildcard)
		w.expectCount("goods", goods, row, 1)
		w.expectCount("goods", goods, isSweep, 1)
		w.expectProblems()
	})
}

func TestWildcard_PublishesCredentialWhoseNameWasPublishedInAnySchema(t *testing.T) {
	const all = "{match: '*.*', topic: '{schema}.{table}', delay: 0}"

	run(t, "a.sessions", "{match: a.sessions, delay: 0}, "+all, func(w *world) {
		w.restart(all)
		w.rename("b.sessions")
		w.settle()

		w.expectCount("b.sessions", "b.sessions", w.insert(), 1)
		w.expectProblems("still publishes columns that look like credentials: b.sessions.id")
	})
}

func TestTouch_OfMissingTableIsProblem(t *testing.T) {
	run(t, items, "{match: public.order_lines, touches: [{public.orders: {id: order_id}}]}, "+wildcard, func(w *world) {
		w.expectProblems("table public.orders (under touches in the rule for public.order_lines) does not exist")
	})
}

func TestRule_WithoutTableIsProblemAmongRulesOfOneTopic(t *testing.T) {
	const first, second = "{match: public.items, topic: all, delay: 0}, ", "{match: public.order_lines, topic: all, delay: 0}"

	run(t, items, first+second+", {match: public.ordres, topic: all, delay: 0}", func(w *world) {
		w.expectProblems("the database has no public.ordres")
	})

	run(t, items, first+second, func(w *world) {
		w.rename(goods)
		w.settle()
		w.expectProblems("the rule for public.items matches no table, but still applies to public.goods")
	})
}
