package status

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// nodeDelays holds one node's report on the messages that it re-sends after a delay.
type nodeDelays struct {
	node   string
	delays []api.Delay
}

// mergeDelayReports merges the nodes' delay reports into one entry per topic and delay:
//   - Waiting and NextDue describe the shared consumer group, so one node's values suffice. They
//     are taken from preferredNode if it knows them.
//   - Lost messages are summed, because each node counts its own.
//   - An error is prefixed with the node's ID, because it may concern only that node.
func mergeDelayReports(preferredNode string, all []nodeDelays) []api.Delay {
	type key struct {
		topic string
		delay int64
	}

	if at := slices.IndexFunc(all, func(of nodeDelays) bool { return of.node == preferredNode }); at > 0 {
		all = slices.Concat(all[at:at+1], all[:at], all[at+1:])
	}

	var merged []api.Delay
	at := map[key]int{}
	for _, of := range all {
		for _, d := range of.delays {
			if d.Error != "" && len(all) > 1 {
				d.LastError = d.Of("node " + of.node)
			}

			i, known := at[key{d.Topic, d.DelayMS}]
			if !known {
				at[key{d.Topic, d.DelayMS}] = len(merged)
				merged = append(merged, d)
				continue
			}

			m := &merged[i]
			m.Lost = m.Lost + d.Lost
			m.Acknowledged = m.Acknowledged + d.Acknowledged
			if m.Waiting < 0 {
				m.Waiting = d.Waiting
				m.NextDue = d.NextDue
				m.LateSeconds = d.LateSeconds
			}
			// If several nodes report an error, show only the first node's error.
			m.LastError = cmp.Or(m.LastError, d.LastError)
		}
	}
	return merged
}
