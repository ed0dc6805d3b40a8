package node

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/human"
)

// acknowledge takes the delay messages that were lost so far as dealt with. Each node counts its own losses, in memory, so each is told.
func (op *operator) acknowledge(ctx context.Context, _ api.Acknowledge) (api.Result, error) {
	lost := op.delays.acknowledge()
	var untold []string
	for id, r := range survey[uint64](ctx, op.peers, others(op.peers.Status()), askAcknowledge, nil) {
		if lost += r.answer; r.err != nil {
			untold = append(untold, id)
		}
	}
	result := api.Result{Done: true, Text: "No lost delay message is left to acknowledge."}
	if lost > 0 {
		result.Text = "The loss of " + human.Count(int(lost), "delay message") + " is acknowledged."
	}
	if slices.Sort(untold); len(untold) > 0 {
		result.Text += " Node " + joined(untold) + " did not answer, or is of an earlier release: what it has lost is still shown."
	}
	return result, nil
}

// acknowledge notes how many messages the delayers have lost so far, and returns how many of them were not noted yet. The counts themselves
// stay, because they are metrics that only grow.
func (d *delays) acknowledge() (lost uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, one := range d.running {
		counts, _ := one.delayer.Status().Snapshot() // the error is why the delayer waits; its counts hold all the same
		noted := make(map[string]uint64, len(counts))
		for _, c := range counts {
			noted[c.Topic] = c.Lost
			lost += c.Lost - min(c.Lost, one.acknowledged[c.Topic])
		}
		one.acknowledged = noted
	}
	return lost
}
