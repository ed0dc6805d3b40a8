package roster

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// pipelineRebuilder implements rebuilder for the pipelines of the leader, during one poll. Each of
// its indexes is nil until a group needs it.
type pipelineRebuilder struct {
	peers     cluster.Peers
	pipelines supervisor.Pipelines

	tables   map[string][]table // by topic
	rebuilds map[rebuildKey][]*backfill.Backfill
	sweeps   map[string][]*backfill.Backfill // by topic
}

type rebuildKey struct{ group, pipeline, table string }

func (r *pipelineRebuilder) tablesOf(topic string) []table {
	if r.tables == nil {
		r.tables = map[string][]table{}
		for i := range r.pipelines {
			r.addTables(&r.pipelines[i])
		}
	}
	return r.tables[topic]
}

func (r *pipelineRebuilder) addTables(p *supervisor.Pipeline) {
	state := cluster.PipelineState(r.peers, p.Name)
	automatic := p.Backfills.Mode == backfill.All
	names := source.TablesOf(state.Covered)
	isCaptured := slicesx.Set(names)

	topics, _ := p.Router.Topics(names) // the pipeline itself fails if a table has no topic
	for _, topic := range topics {
		for _, name := range topic.Tables {
			if isCaptured[name] && !p.Router.IsUnpublishedTable(name) {
				one := table{pipeline: p.Name, name: name, automatic: automatic, plainTopic: !topic.Shared && !topic.Tombstones}
				r.tables[topic.Name] = append(r.tables[topic.Name], one)
			}
		}
	}

	for _, c := range state.Settled {
		if topic, ok := p.Router.TopicOf(c.Table); ok && c.Drop().State == source.DropSent {
			r.tables[topic.Name] = append(r.tables[topic.Name], table{pipeline: p.Name, name: c.Table, dropped: true, automatic: automatic})
		}
	}
}

func (r *pipelineRebuilder) rebuildsOf(group string, of table) []*backfill.Backfill {
	r.indexBackfills()
	return r.rebuilds[rebuildKey{group, of.pipeline, of.name}]
}

func (r *pipelineRebuilder) compactedSweeps(topic string) []*backfill.Backfill {
	r.indexBackfills()
	return r.sweeps[topic]
}

func (r *pipelineRebuilder) indexBackfills() {
	if r.rebuilds != nil {
		return
	}
	r.rebuilds = map[rebuildKey][]*backfill.Backfill{}
	r.sweeps = map[string][]*backfill.Backfill{}

	for i := range r.pipelines {
		p := &r.pipelines[i]
		all := p.Backfills.View().Backfills

		for j := range all {
			b := &all[j]
			if key := (rebuildKey{b.For, p.Name, b.Table}); b.For != "" && (b.Kind.Sweeps() || b.Kind == backfill.Truncate) {
				r.rebuilds[key] = append(r.rebuilds[key], b)
			}

			// The sweep of an initial snapshot has nothing to remove.
			if b.State == backfill.Done && b.Kind.Sweeps() && !b.IsInitialLoad() && p.Router.HasTombstones(b.Table) {
				r.sweeps[b.Topic] = append(r.sweeps[b.Topic], b)
			}
		}
	}
}

func (r *pipelineRebuilder) rebuild(ctx context.Context, group string, tables []table) error {
	sameKind := func(t *table) (table, bool) { return table{pipeline: t.pipeline, dropped: t.dropped}, true }

	for _, alike := range slicesx.GroupBy(tables, sameKind) {
		kind := backfill.AutoRebuild
		if alike[0].dropped {
			kind = backfill.Truncate
		}

		names := slicesx.Map(alike, func(t *table) string { return t.name })
		if err := r.pipelines.Find(alike[0].pipeline).Backfills.StartRebuild(ctx, kind, group, names); err != nil {
			return err
		}
	}
	return nil
}
