package leader

import (
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// addPeerReach tells a process how the store's other processes fare, so that it can decide whether
// to hand its work to them.
func addPeerReach(answer *record.Answer, own *record.Report, live []record.Report) {
	for i := range live {
		if r := &live[i]; r.Process != own.Process {
			answer.PeerStalled = answer.PeerStalled || r.Reach.Stalled
			// A process with another target or pipeline does not consume the same generations.
			same := r.Definition.Place == own.Definition.Place && r.Definition.Pipeline == own.Definition.Pipeline
			answer.PeerReaches = answer.PeerReaches || same && r.Ready && r.Reach.Reaches
		}
	}
}

// warnOfHandovers adds a warning for each process that has handed its work over.
func warnOfHandovers(one *api.Store, live []record.Report) {
	for i := range live {
		if why := live[i].Reach.HandedOver; why != nil {
			one.Warnings = append(slices.Clone(one.Warnings), *why)
		}
	}
}

// errorOfProcess returns a process's error, with the process's name unless all processes fail.
func errorOfProcess(r *record.Report, live []record.Report) kafkasync.Fault {
	fault := *r.LastError
	if r.Reach.Stalled && slices.ContainsFunc(live, func(other record.Report) bool { return other.LastError == nil }) {
		fault.What += " (in process " + r.Process + ")"
	}
	return fault
}
