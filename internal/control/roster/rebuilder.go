package roster

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// pipelineRebuilder implements rebuilder for the pipelines of the leader, during one poll.
type pipelineRebuilder struct {
	peers     cluster.Peers
	pipelines supervisor.Pipelines
	byTopic   map[string][]publishedTable // nil until a group needs it
}

type publishedTable struct {
	pipeline *supervisor.Pipeline
	name     string
}

func (r *pipelineRebuilder) tablesOf(topic string) []publishedTable {
	if r.byTopic == nil {
		r.byTopic = map[string][]publishedTable{}
		for i := range r.pipelines {
			r.addTables(&r.pipelines[i])
		}
	}
	return r.byTopic[topic]
}

func (r *pipelineRebuilder) addTables(p *supervisor.Pipeline) {
	covered := slicesx.WithoutFunc(cluster.PipelineState(r.peers, p.Name).Covered, source.Coverage.IsDropped)
	names := source.TablesOf(covered)
	isCaptured := slicesx.Set(names)

	topics, _ := p.Router.Topics(names) // the pipeline itself fails if a table has no topic
	for _, topic := range topics {
		for _, table := range topic.Tables {
			if isCaptured[table] && !p.Router.IsUnpublishedTable(table) {
				r.byTopic[topic.Name] = append(r.byTopic[topic.Name], publishedTable{p, table})
			}
		}
	}
}

func (r *pipelineRebuilder) canRebuild(topic string) bool {
	tables := r.tablesOf(topic)
	return len(tables) > 0 && slicesx.All(tables, func(t publishedTable) bool { return t.pipeline.Backfills.Mode == backfill.All })
}

func (r *pipelineRebuilder) rebuild(ctx context.Context, group string, topics []string) error {
	tables := map[*supervisor.Pipeline][]string{}
	for _, topic := range topics {
		for _, t := range r.tablesOf(topic) {
			tables[t.pipeline] = append(tables[t.pipeline], t.name)
		}
	}

	for p, names := range tables {
		underWay := tablesUnderWay(p.Backfills.View().Backfills, group)
		names = slices.DeleteFunc(names, func(name string) bool { return underWay[name] })
		if err := p.Backfills.StartRebuild(ctx, group, names); err != nil {
			return err
		}
	}
	return nil
}

// tablesUnderWay returns the tables that have a rebuild already: an automatic one, or an operator's
// that has yet to read its first row.
func tablesUnderWay(all []backfill.Backfill, group string) map[string]bool {
	tables := map[string]bool{}
	for i := range all {
		b := &all[i]
		sendsAllRows := b.Kind == backfill.AutoRebuild || b.Since == 0
		if b.For == group && b.Kind.Sweeps() && b.State == backfill.Running && sendsAllRows {
			tables[b.Table] = true
		}
	}
	return tables
}
