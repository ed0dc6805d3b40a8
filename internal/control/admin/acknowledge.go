package admin

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// acknowledgeLostMessages clears the warning about lost delay messages (copies that should have
// been resent after a delay). Each node counts its losses in memory, so all nodes are notified.
func (op *Operator) acknowledgeLostMessages(ctx context.Context, _ api.Acknowledge) (api.Result, error) {
	lost := op.Delays.AcknowledgeLostMessages()
	replies := cluster.PollNodes[uint64](ctx, op.Peers, cluster.OtherNodeIDs(op.Peers.Status()), cluster.AskAcknowledge, nil)
	for _, r := range replies {
		lost += r.Answer
	}

	result := api.Result{Done: true, Text: "There are no lost delay messages to acknowledge."}
	if lost > 0 {
		result.Text = "The loss of " + human.Pluralize(int(lost), "delay message") + " is acknowledged."
	}
	if unreachable := cluster.SilentNodes(replies); len(unreachable) > 0 {
		result.Text += " Losses on " + human.FormatNodeIDs(unreachable) + " will still be reported: " +
			"an unreachable node cannot acknowledge its losses."
	}
	return result, nil
}
