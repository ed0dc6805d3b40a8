package status

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/naming"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// nameWarnings returns what the leader knows to be wrong with the names in a pipeline's rules.
func (c *Collector) nameWarnings(m supervisor.Pipeline) []kafkasync.Fault {
	if m.Names == nil || !c.IsLeader() || isDropped(m) {
		return nil
	}
	return slices.Concat(m.Names.Report().Problems, strandedConsumers(m.Name, m.Moves(), c.consumers.status()))
}

// strandedConsumers reports the running groups that read the old topic of a renamed table, but not
// its new one.
func strandedConsumers(pipeline string, moves []naming.Move, consumers []api.Consumer) []kafkasync.Fault {
	var stranded []naming.Move
	var groups []string
	for _, move := range moves {
		for i := range consumers {
			one := &consumers[i]
			if one.Running && !record.IsGroupOfAnyStore(one.Group) && reads(one, move.OldTopic) && !reads(one, move.Topic) {
				stranded = slicesx.AppendNew(stranded, move)
				groups = slicesx.AppendNew(groups, one.Group)
			}
		}
	}
	if len(stranded) == 0 {
		return nil
	}

	const maxListed = 5
	first := stranded[0]
	topics := slicesx.SortedSet(slicesx.Map(stranded, func(move naming.Move) string { return move.OldTopic }))

	fault := kafkasync.Fault{
		What: fmt.Sprintf("%s was renamed to %s, but these consumer groups still read %s: %s",
			first.Former, first.Table, human.ListUpTo(topics, maxListed), human.ListUpTo(groups, maxListed)),
		Risk: "the consumers miss all changes since the rename",
	}
	return []kafkasync.Fault{*fault.WithFix(adviseOnMove(pipeline, first))}
}

func adviseOnMove(pipeline string, move naming.Move) step.List {
	lines := []step.List{step.Prose(fmt.Sprintf("to keep the topic, deploy consumers that accept the new name, and add the rule {%s, topic: %s}",
		source.MatchOf(move.Table), quote.Name(move.OldTopic)))}
	if move.Topic != "" {
		lines = append(lines, step.Prose("to move the consumers, subscribe them to "+quote.Name(move.Topic)+", and read it from its beginning"))
	}

	keep := api.ForgetTable{Pipeline: pipeline, Table: move.Former}
	remove := keep
	remove.Truncate = true

	return step.Join("\n", append(lines,
		"if they no longer need the table, remove its rows from them: "+step.Command(remove.CommandLine()),
		"to leave the rows there: "+step.Command(keep.CommandLine()))...)
}

func reads(one *api.Consumer, topic string) bool {
	return slices.ContainsFunc(one.Topics, func(t api.ConsumerTopic) bool { return t.Topic == topic })
}
