package status

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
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

// publishedTopics returns the topics to which tables are published now. They are known only on the
// leader, and only while every pipeline is streaming.
func (c *Collector) publishedTopics(state raftstate.Status) (topics map[string]bool, known bool) {
	if !cluster.IsLeader(state) || !c.AllPipelinesAreStreaming(state) {
		return nil, false
	}

	covered := cluster.CapturedTables(state.Pipelines)
	shadows := cluster.Tables{}
	for _, p := range state.Pipelines {
		shadows[p.Name] = p.Shadows
	}

	topics = map[string]bool{}
	for _, m := range c.Pipelines {
		// Nobody misses the messages of an online schema change's copy.
		tables := slices.Concat(covered[m.Name], shadows[m.Name])
		for _, u := range uncapturedTables(m.Source) { // a table with a capture problem may still be published
			tables = append(tables, u.Table)
		}

		// Use a set, because there may be thousands of tables.
		published := slicesx.Set(tables)

		found, _ := m.Router.Topics(tables) // the pipeline itself fails if a table has no topic
		for _, t := range found {
			// Skip a topic if none of its tables exists. If a rule names a table without wildcards,
			// Topics returns the rule's topic even after the table has been dropped.
			if slices.ContainsFunc(t.Tables, func(name string) bool { return published[name] }) {
				topics[t.Name] = true
			}
		}
	}
	return topics, true
}
