package raftstate

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// refusalIn returns handshake.ErrWrongToken or a format.MismatchError if err has one, or else nil.
func refusalIn(err error) error {
	if mismatch, ok := errors.AsType[format.MismatchError](err); ok {
		return mismatch
	}
	if errors.Is(err, handshake.ErrWrongToken) {
		return handshake.ErrWrongToken
	}
	return nil
}

// IsRefusal reports whether err says that another node has another token or format.
func IsRefusal(err error) bool { return refusalIn(err) != nil }

// RefusalFault explains why node self and another node refuse each other. other is the subject of
// the sentence, such as "node b". It returns nil if err is about neither the token nor the format.
func RefusalFault(other, self string, err error) *kafkasync.Fault {
	mismatch, isMismatch := errors.AsType[format.MismatchError](err)
	fault := &kafkasync.Fault{Class: kafkasync.Wait}

	switch {
	case isMismatch:
		fault.What = fmt.Sprintf("%s runs %v, and cannot work with node %s", other, mismatch, self)
		fault.Fix = "upgrade node " + self
		if format.IsOlder(mismatch) {
			fault.Fix = "upgrade that node to the release of node " + self
		}
	case errors.Is(err, handshake.ErrWrongToken):
		fault.What = fmt.Sprintf("%s has a different http.token than node %s", other, self)
		fault.Fix = "give every node of the cluster the same http.token, and restart the node whose token was wrong; " +
			"if that node belongs to another cluster, correct its cluster.nodes"
	default:
		return nil
	}
	return fault
}

// refusedCallerFault returns nil unless a caller keeps being refused.
func (n *Node) refusedCallerFault() *kafkasync.Fault {
	caller, ok := n.gate.refusedCaller()
	if !ok {
		return nil
	}
	return RefusalFault("a node that calls from "+caller.Who, n.cfg.ID, caller.Reason)
}

// refusalFault explains the first refusal in a poll, or returns nil. A wrong token or a newer
// release comes first, because upgrading the other nodes would not cure it.
func (found pollResult) refusalFault(self string) *kafkasync.Fault {
	var first *kafkasync.Fault
	for _, p := range found.missing {
		reason := found.refusals[p]
		switch {
		case reason == nil:
		case !format.IsOlder(reason):
			return RefusalFault("node "+p.ID, self, reason)
		case first == nil:
			first = RefusalFault("node "+p.ID, self, reason)
		}
	}
	return first
}

// awaitsUpgradeError means that this node has no leader only because too few members are upgraded.
// The node counts as ready meanwhile, or a rolling restart would never get to the next member.
type awaitsUpgradeError struct{ *kafkasync.Fault }

func (e awaitsUpgradeError) Unwrap() error { return e.Fault }

// checkAwaitsUpgrade returns an awaitsUpgradeError if a poll without a leader shows that, or else
// nil. members is empty on a node that lacks the cluster's data.
func checkAwaitsUpgrade(self string, members []raft.Server, found pollResult) error {
	var older []string
	for p, reason := range found.refusals {
		if !format.IsOlder(reason) {
			return nil
		}
		if isMember(members, p.ID) {
			older = append(older, p.ID)
		}
	}

	var voters, upgraded int
	for _, m := range members {
		if m.Suffrage != raft.Voter {
			continue
		}
		voters++
		if nodeIDOf(m.ID) == self || slices.ContainsFunc(found.replies, func(r reply) bool { return r.memberID() == m.ID }) {
			upgraded++
		}
	}
	if len(older) == 0 || upgraded > voters/2 {
		return nil
	}

	slices.Sort(older)
	names := human.FormatNodeIDs(slices.Compact(older))
	return awaitsUpgradeError{&kafkasync.Fault{
		Class: kafkasync.Wait,
		Kind:  faultkind.PartlyUpgraded,
		What: fmt.Sprintf("the cluster is partly upgraded, and has no redundancy meanwhile: the older release of %s "+
			"does not work with this node, which waits until %d of the %d voting nodes are upgraded", names, voters/2+1, voters),
		Fix: "upgrade " + names + " and any other older node, one at a time; then upgrade the store processes",
	}}
}
