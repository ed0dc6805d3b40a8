package status

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/drop"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// unusedTopicsEvery is how often a node checks for unused topics.
const unusedTopicsEvery = 5 * time.Second

// watchUnusedTopics logs the topics to which no table is published any more, because the table was
// renamed or dropped, or its rule now has another topic. Without the warning, nothing would explain
// why a consumer of such a topic gets no more messages.
func (c *Collector) watchUnusedTopics(ctx context.Context) {
	var logged []string
	for wait.For(ctx, wait.ClockAlignedPause(unusedTopicsEvery)) {
		logged = c.logUnusedTopics(ctx, logged)
	}
}

// logUnusedTopics returns the unused topics, and logs those that are not in logged. It finds only
// topics with a delay, because those are the only topics that the Raft state keeps a list of.
func (c *Collector) logUnusedTopics(ctx context.Context, logged []string) (unused []string) {
	reached, known := c.publishedTopics(c.Peers.Status())
	if !known {
		return logged
	}

	pairs, _ := c.Pairs()
	for _, p := range pairs {
		if !reached[p.Topic] && !slices.Contains(unused, p.Topic) {
			unused = append(unused, p.Topic)
		}
	}

	fresh := slicesx.Without(unused, logged...)
	if len(fresh) > 0 {
		c.Logger.WarnContext(ctx,
			"these topics no longer receive messages, because their table was renamed, dropped or routed to a different topic",
			"topics", strings.Join(fresh, ", "))
	}
	return unused
}

// markUnusedTopics sets the Deserted flag on each entry whose topic no longer has a table published
// to it.
func (c *Collector) markUnusedTopics(all []api.Delay, state raftstate.Status) {
	if len(all) == 0 {
		return
	}
	reached, known := c.publishedTopics(state)
	for i := range all {
		all[i].Deserted = known && !reached[all[i].Topic]
	}
}

// publishedTopics returns the topics to which tables are published now. Nobody misses the messages
// of an online schema change's copy, so its topic counts too.
func (c *Collector) publishedTopics(state raftstate.Status) (topics map[string]bool, known bool) {
	// A drop deletes the list of tables, so the pipeline's topics would look like renamed tables'.
	if slices.ContainsFunc(c.Pipelines, isDropped) {
		return nil, false
	}

	return c.topicsOfCapturedTables(state, func(p raftstate.Pipeline) []source.Coverage {
		return slicesx.Filter(p.Settled, source.Coverage.IsDroppedShadow)
	})
}

func isDropped(m supervisor.Pipeline) bool { return m.Supervisor != nil && m.Supervisor.IsDropped() }

// NeededTopics returns the topics of the tables that are captured, or that await their truncate.
// Those often return, and the delayers rebalance whenever their topics change.
func (c *Collector) NeededTopics() (topics map[string]bool, known bool) {
	return c.topicsOfCapturedTables(c.Peers.Status(), func(p raftstate.Pipeline) []source.Coverage { return p.Dropped })
}

// topicsOfCapturedTables returns the topics of the captured tables, and of some further ones. They
// are known only on the leader, and only while every pipeline is streaming.
func (c *Collector) topicsOfCapturedTables(
	state raftstate.Status, further func(raftstate.Pipeline) []source.Coverage,
) (topics map[string]bool, known bool) {
	if !cluster.IsLeader(state) || !c.AllPipelinesAreStreaming(state) {
		return nil, false
	}

	covered := cluster.CapturedTables(state.Pipelines)
	others := cluster.Tables{}
	for _, p := range state.Pipelines {
		others[p.Name] = source.TablesOf(further(p))
	}

	topics = map[string]bool{}
	for _, m := range c.Pipelines {
		tables := slices.Concat(covered[m.Name], others[m.Name])
		for _, u := range uncapturedTables(m.Source) { // a table with a capture problem may still be published
			tables = append(tables, u.Table)
		}
		addTopicsOf(topics, m.Router, tables)
	}
	return topics, true
}

// addTopicsOf adds the topics of exactly these tables. Router.Topics also returns that of a table
// which a rule names without wildcards, even after the table has been dropped.
func addTopicsOf(topics map[string]bool, router *route.Router, tables []string) {
	wanted := slicesx.Set(tables)

	found, _ := router.Topics(tables) // the pipeline itself fails if a table has no topic
	for _, t := range found {
		if slices.ContainsFunc(t.Tables, func(name string) bool { return wanted[name] }) {
			topics[t.Name] = true
		}
	}
}

// vacantTopics returns the topics without a captured table that have had a dropped table's truncate,
// or await one.
func (c *Collector) vacantTopics(state raftstate.Status) map[string]bool {
	vacant := map[string]bool{}
	isSent := func(table source.Coverage) bool { return table.Drop().State == source.DropSent }

	for _, p := range state.Pipelines {
		m := c.Pipelines.Find(p.Name)
		if m == nil {
			continue
		}

		for _, table := range slices.Concat(p.Dropped, slicesx.Filter(p.Settled, isSent)) {
			if topic, ok := m.Router.TopicOf(table.Table); ok {
				vacant[topic.Name] = true
			}
		}
	}
	if len(vacant) == 0 {
		return vacant
	}

	covered := cluster.CapturedTables(state.Pipelines)
	inUse := map[string]bool{}
	for _, m := range c.Pipelines {
		addTopicsOf(inUse, m.Router, covered[m.Name])
	}

	maps.DeleteFunc(vacant, func(topic string, _ bool) bool { return inUse[topic] })
	return vacant
}

// goneTopics returns the topics of the tables that were dropped, and have not returned in time.
func (c *Collector) goneTopics(state raftstate.Status, now time.Time) map[string]bool {
	gone := map[string]bool{}
	for _, p := range state.Pipelines {
		m := c.Pipelines.Find(p.Name)
		if m == nil {
			continue
		}

		for _, table := range p.Settled {
			if topic, ok := m.Router.TopicOf(table.Table); ok && now.Sub(table.Drop().At) >= drop.Wait {
				gone[topic.Name] = true
			}
		}
	}
	return gone
}
