package status

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

// unusedTopicsEvery is how often a node checks for unused topics.
const unusedTopicsEvery = 5 * time.Second

// unusedTopicLogger logs the topics to which no table is published any more, because the table was
// renamed or dropped, or its rule now has another topic. Without the warning, nothing would explain
// why a consumer of such a topic gets no more messages.
type unusedTopicLogger struct {
	report        *Collector
	delayedTopics func() (pairs []kafkasync.Pair, changed <-chan struct{})
	log           *slog.Logger
	logged        []string // the topics that were logged and are still without a table
}

func (d *unusedTopicLogger) run(ctx context.Context) {
	for wait.For(ctx, wait.ClockAlignedPause(unusedTopicsEvery)) {
		d.check(ctx)
	}
}

// check logs each unused topic once. It finds only topics with a delay, because those
// are the only topics that the Raft state keeps a list of.
func (d *unusedTopicLogger) check(ctx context.Context) {
	reached, known := d.report.publishedTopics(d.report.Peers.Status())
	if !known {
		return
	}
	pairs, _ := d.delayedTopics()
	var all, fresh []string
	for _, p := range pairs {
		if reached[p.Topic] || slices.Contains(all, p.Topic) {
			continue
		}
		all = append(all, p.Topic)
		if !slices.Contains(d.logged, p.Topic) {
			fresh = append(fresh, p.Topic)
		}
	}
	d.logged = all
	if len(fresh) > 0 {
		d.log.WarnContext(ctx, "these topics no longer receive messages, because their table was renamed, "+
			"dropped or routed to a different topic",
			"topics", strings.Join(fresh, ", "))
	}
}

// markUnusedTopics sets the Deserted flag on each entry whose topic no longer has a table published
// to it.
func (r *Collector) markUnusedTopics(all []api.Delay, state raftstate.Status) {
	if len(all) == 0 {
		return
	}
	reached, known := r.publishedTopics(state)
	for i := range all {
		all[i].Deserted = known && !reached[all[i].Topic]
	}
}

// publishedTopics returns the topics to which tables are published now. They are known only on the
// leader, and only while every pipeline is streaming.
func (r *Collector) publishedTopics(state raftstate.Status) (topics map[string]bool, known bool) {
	if !cluster.IsLeader(state) || !r.AllPipelinesAreStreaming(state) {
		return nil, false
	}
	covered := cluster.CapturedTables(state.Pipelines)
	topics = map[string]bool{}
	for _, m := range r.Pipelines {
		tables := covered[m.Name]
		for _, u := range uncapturedTables(m.Source) { // a table with a capture problem may still be published
			tables = append(tables, u.Table)
		}
		// Use a set, because there may be thousands of tables.
		published := make(map[string]bool, len(tables))
		for _, table := range tables {
			published[table] = true
		}
		found, _ := m.Topics(tables) // the pipeline itself fails if a table has no topic
		for _, t := range found {
			// Skip a topic if none of its tables exists. If a rule names a table without wildcards,
			// m.Topics returns the rule's topic even after the table has been dropped.
			if slices.ContainsFunc(t.Tables, func(name string) bool { return published[name] }) {
				topics[t.Name] = true
			}
		}
	}
	return topics, true
}
