package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
)

// The node acts in Kafka with its own credentials here. So a command may name only a consumer that
// the status lists, and only that consumer's topics.

// Consumers acts on a consumer's messages in Kafka. It is implemented by *consumerops.Commands.
type Consumers interface {
	Explain(ctx context.Context, cmd api.ExplainRow, topics []string) (api.Result, error)
	SettleLetters(ctx context.Context, cmd api.SettleLetters) (api.Result, error)
	Skip(ctx context.Context, cmd api.SkipMessage) (api.Result, error)
}

// requireConsumer returns a consumer, and the status that lists it.
func (op *Operator) requireConsumer(ctx context.Context, group string) (*api.Consumer, *api.Status, error) {
	now, err := op.clusterStatus(ctx)
	if err != nil {
		return nil, nil, err
	}

	switch c := now.Consumer(group); {
	case c != nil && op.Consumers != nil:
		return c, &now, nil
	case !now.ConsumersKnown:
		return nil, nil, api.Refuse(api.Unavailable, "the leader has not read the consumer groups from Kafka yet", "", "retry in a moment")
	}
	return nil, nil, api.Refuse(api.NotFound, "there is no consumer "+group, "", "'kafkasync status' lists the consumers")
}

func (op *Operator) explainRow(ctx context.Context, cmd api.ExplainRow) (api.Result, error) {
	_, now, err := op.requireConsumer(ctx, cmd.Group)
	if err != nil {
		return api.Result{}, err
	}

	read := now.TablesReadBy(cmd.Group)
	named := slicesx.Filter(read, func(t api.ReadTable) bool { return t.Table == cmd.Table })
	if len(named) == 0 {
		tables := slicesx.Map(read, func(t api.ReadTable) string { return t.Table })
		return api.Result{}, api.Refuse(api.NotFound, "consumer "+cmd.Group+" reads no table "+cmd.Table, "",
			typo.DidYouMean(cmd.Table, tables, "write the table as schema.table; for a table that is gone, run 'kafkasync consumer explain'"))
	}

	topics := slicesx.Distinct(slicesx.Map(named, func(t api.ReadTable) string { return t.Topic }))
	return withinTimeout(ctx, cmd, func(ctx context.Context) (api.Result, error) { return op.Consumers.Explain(ctx, cmd, topics) })
}

func (op *Operator) settleLetters(ctx context.Context, cmd api.SettleLetters) (api.Result, error) {
	c, _, err := op.requireConsumer(ctx, cmd.Group)

	switch {
	case err != nil:
		return api.Result{}, err
	case cmd.All == (cmd.Key != ""): // an empty key must not select all rows by mistake
		return api.Result{}, api.Refuse(api.Invalid, "the command must select either a key or all rows", "", `give "key" or "all": true`)
	case !slices.ContainsFunc(c.DeadLetters, func(d api.DeadLetters) bool { return d.Topic == cmd.Topic }):
		return api.Result{}, api.Refuse(api.NotFound, "consumer "+cmd.Group+" reports no dead-letter topic "+cmd.Topic, "",
			"'kafkasync status' names the topic")
	}
	return withinTimeout(ctx, cmd, func(ctx context.Context) (api.Result, error) { return op.Consumers.SettleLetters(ctx, cmd) })
}

func (op *Operator) skipMessage(ctx context.Context, cmd api.SkipMessage) (api.Result, error) {
	c, _, err := op.requireConsumer(ctx, cmd.Group)
	if err != nil {
		return api.Result{}, err
	}

	if !slices.ContainsFunc(c.Topics, func(t api.ConsumerTopic) bool { return t.Topic == cmd.Topic }) {
		return api.Result{}, api.Refuse(api.NotFound, "consumer "+cmd.Group+" reads no topic "+cmd.Topic, "",
			"'kafkasync status' names the message that blocks the consumer")
	}
	return withinTimeout(ctx, cmd, func(ctx context.Context) (api.Result, error) { return op.Consumers.Skip(ctx, cmd) })
}

// withinTimeout runs a command whose duration grows with a topic. Like the other commands, it
// continues if the client disconnects.
func withinTimeout(ctx context.Context, cmd api.Command, do func(context.Context) (api.Result, error)) (api.Result, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cluster.CommandTimeout)
	defer cancel()

	result, err := do(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		// No Refusal, because some messages may have been sent.
		fault := &kafkasync.Fault{What: "the command did not finish within " + cluster.CommandTimeout.String(), Err: err}
		return api.Result{}, fault.WithFix("the command line has more time: " + step.Command(cmd.CommandLine()))
	}
	return result, err
}
