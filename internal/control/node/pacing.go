package node

import (
	"slices"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// newPacing returns the pacing of a pipeline's routine repairs.
func (n *Node) newPacing(p config.Pipeline, router *route.Router) backfill.Pacing {
	return backfill.Pacing{
		Rate:  p.Backfill.Rate,
		Every: n.deps.Timing.RoutineEvery,
		IsExempt: func(g source.Gap) bool {
			// A detected cascade can recur every second, so its table would be resent without end.
			return n.cfg.Ephemeral || g.Kind != source.GapUnfollowed && router.NoticePolicy(g.Table) == source.ResendOnNotice
		},
		Readers: func() func(string) backfill.Readership { return n.routineReaders(p.Name, router) },
	}
}

// maxRowsForPossibleReader is the size from which a table is not resent on the chance of a reader.
const maxRowsForPossibleReader = 1_000_000

// routineReaders returns a function that reports who reads a table.
func (n *Node) routineReaders(pipeline string, router *route.Router) func(table string) backfill.Readership {
	generations := n.stores.GenerationsOfPipeline(pipeline)
	isConsumed := n.report.ConsumedTopics()
	captured := cluster.TableNames(cluster.PipelineState(n.raft, pipeline).Covered)

	consumed := map[string]bool{}
	for topic, tables := range tablesByTopic(router, captured) {
		for _, table := range tables {
			consumed[table] = isConsumed(topic)
		}
	}

	return func(table string) backfill.Readership {
		if consumed[table] || slices.ContainsFunc(generations, func(gen dependency.Generation) bool { return gen.Forwards(table) }) {
			return backfill.KnownReader
		}

		count := n.raft.RowCount(pipeline, table)
		isSmall := count != source.RowCount{} && count.Rows < maxRowsForPossibleReader
		isForConsumers := !n.report.Embedded && !router.IsUnpublishedTable(table) && !router.IsPublishedOnlyForStores(table)
		if isSmall && isForConsumers {
			return backfill.PossibleReader
		}
		return backfill.NoReader
	}
}
