package demo

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// status is the part of a node's answer to /api/status that the demo needs.
type status struct {
	Cluster struct {
		Leader string
		Nodes  []struct {
			ID, Role  string
			Reachable bool
		}
	}
	Pipelines []struct {
		State, Error, Position string
		Epoch                  uint64
	}
	Stores []storeStatus
}

// storeStatus is the store's part of the status.
type storeStatus struct {
	State, Error string
	Documents    int
}

// role returns a node's role; "" if the node does not answer.
func (s *status) role(node string) string {
	for _, n := range s.Cluster.Nodes {
		if n.ID == node && n.Reachable {
			return n.Role
		}
	}
	return ""
}

// status queries all nodes and returns the response with the newest epoch: a node that has just
// lost leadership may still consider itself the leader.
func (s *stack) status(ctx context.Context) (newest status, ok bool) {
	answers := slicesx.MapConcurrently(s.nodes.All, func(n *devstack.Program) status {
		answer, _ := s.statusOf(ctx, n) // a node that is down knows no leader
		return answer
	})

	for _, a := range answers {
		if a.Cluster.Leader != "" && len(a.Pipelines) == 1 && (!ok || a.Pipelines[0].Epoch > newest.Pipelines[0].Epoch) {
			newest, ok = a, true
		}
	}
	return newest, ok
}

// statusOf asks one node. Without the token, the node would hide its errors.
func (s *stack) statusOf(ctx context.Context, n *devstack.Program) (answer status, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	node, err := client.New(config.HTTP{ReadToken: s.token}, n.Addr())
	if err != nil {
		return answer, err
	}
	defer node.HTTP.CloseIdleConnections()

	body, err := node.Get(ctx, "/api/status")
	if err != nil {
		return answer, err
	}

	err = json.Unmarshal(body, &answer)
	return answer, err
}

// awaitLeader waits until the pipeline streams, and returns the leader and the epoch of its lease.
func (s *stack) awaitLeader(ctx context.Context) (leader *devstack.Program, epoch uint64, err error) {
	state := "no leader"
	var lastError string
	ok, err := pollUntil(ctx, func() (bool, int) {
		if response, ok := s.status(ctx); ok {
			p := response.Pipelines[0]
			leader = s.node(response.Cluster.Leader)
			state = p.State
			lastError = p.Error
			epoch = p.Epoch
		}
		return state == "streaming" && leader != nil && leader.PID() != 0 || state == "stopped", 0
	})

	if err == nil && (!ok || state == "stopped") {
		err = fmt.Errorf("the pipeline is not streaming (state %q, last error %q)", state, lastError)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("waiting for a node to stream changes from %s: %w", s.kind.name, err)
	}
	return leader, epoch, nil
}

// node returns the node of that name; nil if there is none.
func (s *stack) node(name string) *devstack.Program {
	for _, n := range s.nodes.All {
		if n.Name() == name {
			return n
		}
	}
	return nil
}
