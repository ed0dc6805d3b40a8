package raftstate

import (
	"errors"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// Types of the replicated state, defined in package state.
type (
	// Pipeline is the cluster's state of a pipeline.
	Pipeline = state.Pipeline
	// Backfill is the stored state of a backfill.
	Backfill = state.Backfill
	// DelayRule is a topic glob with a delay: messages of the matching topics are resent
	// after that delay.
	DelayRule = state.DelayRule
)

var (
	// ErrFenced is returned for a write through a lease that a newer lease of the same pipeline has
	// superseded, and for a commit that arrives after a later commit.
	ErrFenced = state.ErrFenced
	// ErrChanged means that a topic was not unregistered from delay messages, because the
	// registered topics or the members' delay rules changed after the caller had read them.
	ErrChanged = state.ErrChanged
	// ErrBackfillChanged is returned for the update of a backfill that was changed or deleted since
	// the caller read it.
	ErrBackfillChanged = state.ErrBackfillChanged

	// ErrLeadershipLost is the context.Cause for a lease holder that is canceled because this node
	// no longer leads. An operation that fails with it may still have been stored.
	ErrLeadershipLost = errors.New("this node no longer leads the cluster")
	// ErrStopped is returned once Run is ending or has ended, and is then the context.Cause for the
	// canceled lease holders.
	ErrStopped = errors.New("this node is stopping")
	// ErrNoLeader is returned by calls that the leader has to serve, while this node knows of no
	// leader.
	ErrNoLeader = errors.New("no leader is known")
	// ErrNotSent means that no connection to a node was made, so the request had no effect.
	ErrNotSent = errors.New("the request was not sent")
	// ErrNoResponse means that the connection to a node ended after the request was sent. The node
	// may have executed the request.
	ErrNoResponse = errors.New("the node did not respond")
	// ErrHungUp means that another node accepted a connection and closed it without responding.
	ErrHungUp = errors.New("the remote node closed the connection, " +
		"probably because cluster.tls differs between nodes, a certificate was rejected, or that node runs an older release")
	// ErrNotMember is returned for a node that is not a member of the cluster.
	ErrNotMember = errors.New("not a member of the cluster")
	// ErrHeld is returned by HoldLease if another HoldLease call on this node already holds the
	// same pipeline's lease, or is waiting for it.
	ErrHeld = errors.New("this node already holds the pipeline's lease")
)
