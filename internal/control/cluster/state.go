package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/raftstate"
)

// IsLeader reports whether s is the status of the leader.
func IsLeader(s raftstate.Status) bool { return s.Leader != "" && s.Leader == s.ID }

// Peers provides the cluster's state, and sends requests to its nodes. It is implemented by
// *raftstate.Node.
type Peers interface {
	Status() raftstate.Status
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

// RefusalIfNoLeader converts an error caused by a missing or changing leader to an
// api.Refusal with the code Unavailable. It returns other errors unchanged.
func RefusalIfNoLeader(err error) error {
	if errors.Is(err, raftstate.ErrNoLeader) || errors.Is(err, raftstate.ErrLeadershipLost) || errors.Is(err, raftstate.ErrStopped) {
		return api.Refuse(api.Unavailable, "the cluster has no leader", "", "retry after the election; 'kafkasync status' shows the leader")
	}
	return err
}

// LeaderPollInterval is how often a node checks which node is the leader while it waits for an
// election or for the leader's response.
const LeaderPollInterval = 20 * time.Millisecond

// PipelineState returns the Raft state of a pipeline, or the zero value if there is none.
func PipelineState(peers Peers, name string) raftstate.Pipeline {
	for _, p := range peers.Status().Pipelines {
		if p.Name == name {
			return p
		}
	}
	return raftstate.Pipeline{}
}

// RequireLeader returns an api.Refusal if this node is not the leader.
func RequireLeader(peers Peers) error {
	s := peers.Status()
	if IsLeader(s) {
		return nil
	}
	fix := "retry once a leader has been elected"
	if s.Leader != "" {
		fix = "send the command to node " + s.Leader
	}
	return api.Refuse(api.Unavailable, fmt.Sprintf("node %s is not the leader", s.ID), "", fix)
}
