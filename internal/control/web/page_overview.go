package web

import (
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	maxProblems = 10
	// maxListed bounds each of the lists that can have an entry for every table.
	maxListed = 20
)

// overview is the data of the status page.
type overview struct {
	pageLayout
	Top       *problemView  // the most severe problem; nil if there is none
	More      []problemView // the next ones
	Hidden    int           // how many more there are
	Pipelines []pipelineView
	Stores    []storeRow
	Events    []eventView
	Consumers []consumerView
	Idle      int // consumers that are not listed
	Delays    []delayView
	Nodes     []nodeView
	Gaps      []health.GapSum
	Repairs   []health.RepairSum
	Notices   []api.Notice
	Deletes   []deletesView

	MoreGaps, MoreRepairs, MoreNotices, MoreDeletes int // those that are not listed

	ConsumersKnown bool
	ConsumersNote  string // what the list of consumers lacks
}

type pipelineView struct {
	api.Pipeline
	Activities []health.ProgressLine
	Rate, Lag  chart
}

type delayView struct {
	api.DelaySum
	Due    string
	Topics []topicView
}

type topicView struct {
	api.Delay
	Due string
}

type nodeView struct {
	api.Node
	Lag string
}

func newOverview(layout pageLayout, s *api.Status, history map[string][]api.Minute) *overview {
	o := &overview{pageLayout: layout, ConsumersKnown: s.ConsumersKnown, ConsumersNote: health.ConsumerListingNote(s)}
	now := layout.now
	o.Live = true
	if problems := o.Verdict.Problems; len(problems) > 0 {
		shown := o.viewProblems(problems[:min(len(problems), maxProblems)])
		o.Top, o.More = &shown[0], shown[1:]
		o.Hidden = len(problems) - len(shown)
	}

	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		o.Pipelines = append(o.Pipelines, pipelineView{
			Pipeline:   *p,
			Activities: health.PipelineProgressLines(s, p),
			Rate:       rateChart("Messages published by "+p.Name, "messages", p.MessagesPerSecond, history[p.Name], now),
			Lag:        lagChart(p.Name, p.LagSeconds, history[p.Name], now),
		})
	}

	o.Stores = o.storeRows(s.Stores, history)
	worst, idle := s.MostLaggingConsumers()
	o.Consumers, o.Idle = slicesx.Map(worst, newConsumerView), idle

	withheld, more := firstOf(s.WithheldDeletes, maxListed)
	o.Deletes, o.MoreDeletes = slicesx.Map(withheld, newDeletesView), more

	for _, d := range api.SummarizeDelayMessagesByDelay(s.Delays) {
		shown := delayView{DelaySum: d, Due: human.TimeUntilDue(d.Waiting, d.NextDue, now)}
		for _, topic := range d.Worst() {
			shown.Topics = append(shown.Topics, topicView{topic, human.TimeUntilDue(topic.Waiting, topic.NextDue, now)})
		}
		o.Delays = append(o.Delays, shown)
	}

	for _, n := range s.Cluster.Nodes {
		o.Nodes = append(o.Nodes, nodeView{n, health.FormatRaftLag(n, s.Cluster.Leader)})
	}

	o.Gaps, o.MoreGaps = firstOf(health.SummarizeGaps(s.Gaps), maxListed)
	o.Repairs, o.MoreRepairs = firstOf(health.SummarizeRepairs(s.Repairs), maxListed)
	o.Notices, o.MoreNotices = firstOf(s.Notices, maxListed)
	return o
}
