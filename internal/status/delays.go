package status

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/api"
)

// nodeDelays holds the delays as one node reports them.
type nodeDelays struct {
	node   string
	delays []api.Delay
}

// mergeDelays merges the reports of the nodes into one entry for each topic and delay. Waiting and NextDue
// come from the consumer group, so they are the same on every node; the report of the node with the ID first
// is preferred, unless it lacks them. Lost messages are counted by each node for itself, and added up. An
// error may concern a single node, so it names the node.
func mergeDelays(first string, all []nodeDelays) []api.Delay {
	type key struct {
		topic string
		delay int64
	}
	slices.SortStableFunc(all, func(a, b nodeDelays) int {
		return cmp.Compare(rank(a.node == first), rank(b.node == first))
	})
	var merged []api.Delay
	at := map[key]int{}
	for _, of := range all {
		for _, d := range of.delays {
			if d.Error != "" && len(all) > 1 {
				d.LastError = d.In("node " + of.node + ": ")
			}
			i, known := at[key{d.Topic, d.DelayMS}]
			if !known {
				at[key{d.Topic, d.DelayMS}] = len(merged)
				merged = append(merged, d)
				continue
			}
			m := &merged[i]
			m.Lost, m.Acknowledged = m.Lost+d.Lost, m.Acknowledged+d.Acknowledged
			if m.Waiting < 0 {
				m.Waiting, m.NextDue, m.LateSeconds = d.Waiting, d.NextDue, d.LateSeconds
			}
			m.LastError = cmp.Or(m.LastError, d.LastError) // only the first error is shown; that of another node follows once it is fixed
		}
	}
	return merged
}

func rank(first bool) int {
	if first {
		return 0
	}
	return 1
}
