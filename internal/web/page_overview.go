package web

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

const mostProblems = 10

// overview is the data of the status page.
type overview struct {
	frame
	Top       *Problem  // the gravest problem; nil if there is none
	More      []Problem // the next ones
	Hidden    int       // how many more there are
	Pipelines []pipelineView
	Stores    []Store
	Consumers []consumerView
	Idle      int // consumers that are not listed
	Delays    []delayView
	Nodes     []nodeView
	Gaps      []gapView
	Repairs   []RepairSum

	ConsumersKnown bool
	TakesOrders    bool // this node has http.token
}

type pipelineView struct {
	Pipeline
	Activities []Activity
	Rate, Lag  chart
}

type consumerView struct {
	Consumer
	Note  string
	Worst string // the topic in which most is left to do; "" if there is only one

	Buttons []Button
}

type delayView struct {
	DelaySum
	Due    string
	Topics []topicView
}

type topicView struct {
	Delay
	Due string
}

type nodeView struct {
	Node
	Behind string
}

// gapView is a group of gaps that were recorded together.
type gapView struct {
	Pipeline, Cause, Tables string
	Closing                 bool
}

func newOverview(s *Status, history map[string][]Minute, now time.Time) *overview {
	o := &overview{frame: newFrame(s, now), Stores: s.Stores, ConsumersKnown: s.ConsumersKnown}
	o.Live = true
	if problems := o.Verdict.Problems; len(problems) > 0 {
		o.Top = &problems[0]
		o.More = problems[1:min(len(problems), mostProblems)]
		o.Hidden = max(0, len(problems)-mostProblems)
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		o.Pipelines = append(o.Pipelines, pipelineView{
			Pipeline: *p, Activities: s.Activities(p, now), Rate: rateChart(p, history[p.Name], now), Lag: lagChart(p, history[p.Name], now),
		})
	}
	o.addConsumers(s)
	for _, d := range SumDelays(s.Delays) {
		shown := delayView{DelaySum: d, Due: dueText(d.Waiting, d.NextDue, now)}
		for _, topic := range d.Worst() {
			shown.Topics = append(shown.Topics, topicView{topic, dueText(topic.Waiting, topic.NextDue, now)})
		}
		o.Delays = append(o.Delays, shown)
	}
	for _, n := range s.Cluster.Nodes {
		o.Nodes = append(o.Nodes, nodeView{n, EntriesBehind(n, s.Cluster.Leader)})
	}
	o.Gaps, o.Repairs = groupGaps(s.Gaps), SumRepairs(s.Repairs)
	return o
}

// dueText is Due for a number of waiting messages that may not be known.
func dueText(waiting int64, next *time.Time, now time.Time) string {
	if waiting < 0 && next == nil {
		return "not known yet" // "nothing" would say that no message waits
	}
	return Due(next, now)
}

// EntriesBehind says how many entries of the Raft log a node has not applied. Without a leader only the node itself is asked,
// so it may be more.
func EntriesBehind(n Node, leader string) string {
	switch {
	case !n.Reachable:
		return "no answer"
	case leader != "":
		return fmt.Sprint(n.Behind)
	case n.Behind > 0:
		return fmt.Sprintf("at least %d", n.Behind)
	default:
		return "not known"
	}
}

func (o *overview) addConsumers(s *Status) {
	var worst []Consumer
	worst, o.Idle = s.WorstConsumers()
	for _, c := range worst {
		shown := consumerView{Consumer: c, Note: c.Doing(), Buttons: s.rebuildButtons(&c)}
		if len(c.Topics) > 1 && c.Behind > 0 {
			worst := slices.MaxFunc(c.Topics, func(a, b ConsumerTopic) int { return cmp.Compare(a.Behind, b.Behind) })
			shown.Worst = fmt.Sprintf("%s of them in %s", Grouped(worst.Behind), worst.Topic)
		}
		o.Consumers = append(o.Consumers, shown)
	}
}

// Doing says in a few words how a consumer gets on.
func (c *Consumer) Doing() string {
	switch {
	case !c.Running:
		return "does not run"
	case c.Behind == 0:
		return "has everything"
	case c.IdleSeconds >= idleLimit:
		return "has done nothing for " + Seconds(c.IdleSeconds) + " in a partition"
	case c.CatchUpSeconds != nil && *c.CatchUpSeconds >= catchUpLimit:
		return "catches up, about " + Seconds(*c.CatchUpSeconds) + " left"
	default:
		return "reads"
	}
}

func groupGaps(all []Gap) (groups []gapView) {
	type kind struct {
		pipeline, cause string
		closing         bool
	}
	tables := map[kind][]string{}
	var kinds []kind
	for _, g := range all {
		if g.FirstFill() || g.IsProblem() {
			continue
		}
		k := kind{g.Pipeline, g.Cause, g.Closing}
		if tables[k] == nil {
			kinds = append(kinds, k)
		}
		if !slices.Contains(tables[k][:min(len(tables[k]), 10)], g.Table) { // a table may have several gaps, which follow one another
			tables[k] = append(tables[k], g.Table)
		}
	}
	for _, k := range kinds {
		groups = append(groups, gapView{k.pipeline, k.cause, Joined(tables[k], 3), k.closing})
	}
	return groups
}
