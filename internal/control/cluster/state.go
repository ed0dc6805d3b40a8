package cluster

import (
	"context"

	"github.com/kafkasync/kafkasync/raftstate"
)

// IsLeader reports whether s is the status of the leader.
func IsLeader(s raftstate.Status) bool { return s.Leader != "" && s.Leader == s.ID }

// Peers provides the cluster's state, and sends requests to its nodes. It is implemented by
// *raftstate.Node.
type Peers interface {
	Status() raftstate.Status
	ConfirmLeadership(ctx context.Context) error
	AskLeader(ctx context.Context, payload []byte) ([]byte, error)
	AskNode(ctx context.Context, id string, payload []byte) ([]byte, error)
}

// OtherNodeIDs returns the IDs of the other nodes, except those that were added but have not joined
// yet.
func OtherNodeIDs(s raftstate.Status) (ids []string) {
	for _, m := range s.Nodes {
		if m.ID != s.ID && m.Role != "awaited" {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// PipelineState returns the Raft state of a pipeline, or the zero value if there is none.
func PipelineState(peers Peers, name string) raftstate.Pipeline {
	for _, p := range peers.Status().Pipelines {
		if p.Name == name {
			return p
		}
	}
	return raftstate.Pipeline{}
}
