// Package raftstate replicates the cluster's state through Raft. For each pipeline: the lease
// and its epoch, the checkpoint, the ceiling of its sequence numbers, whether preparing its server has begun (the
// declaration), its captured tables (coverage), gaps and backfills. For the whole cluster: the delayed topics (pairs of a topic and a
// delay that its messages carry). A cluster may be a single node; the code is the same.
//
// It guarantees:
//   - a Commit, Raise, Declare or Use that returned nil is stored by a quorum,
//     on disk, and survives any crash of fewer nodes than that;
//   - every grant of a pipeline's lease has its own epoch, one higher than the
//     one before, and nothing is ever stored under an older epoch: a run that
//     lingers is fenced even if its successor is on the same node;
//   - a pair in use stays until it is released by a caller that has seen the newest
//     pairs and the newest delay registrations (namings) of all members;
//   - the context of a holder ends when this node loses leadership;
//   - a cluster forms once. A node that lost its data directory rejoins as a new member, which has
//     neither voted nor acknowledged an entry, and the cluster stops if a majority has lost its data;
//   - the same commands lead to the same state on every node and in every
//     release: commands are versioned, their bytes never change, and a node that
//     cannot read one stops rather than skipping it.
//
// Package state defines the replicated state and its encoding; this package is the node that stores it.
//
// It never carries row traffic, never compares positions (only their source can), and its state machine never uses a clock, random
// numbers or the disk.
package raftstate

import (
	"errors"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// What the nodes agree on is defined in package state.
type (
	// Pipeline is the cluster's state of a pipeline.
	Pipeline = state.Pipeline
	// Backfill is the stored state of a backfill.
	Backfill = state.Backfill
	// Naming is how a rule names pairs: all pairs with the delay whose topic matches.
	Naming = state.Naming
)

const (
	// BackfillsSince is the first Level at which a node can read commands about backfills.
	BackfillsSince = state.BackfillsSince
	// PausesSince is the first Level at which a node obeys a pause.
	PausesSince = state.PausesSince
	// DependenciesSince is the first Level at which a node follows the dependencies of stores.
	DependenciesSince = state.DependenciesSince
	// Level is the newest kind of command that this release can read and obey.
	Level = state.Level
)

var (
	// ErrFenced is returned when another lease of the pipeline has been granted
	// since, or when a commit is not newer than the last one of its lease.
	ErrFenced = state.ErrFenced
	// ErrChanged is returned by Release if the pairs in use or the namings have changed since its caller read them.
	ErrChanged = state.ErrChanged
	// ErrBackfillChanged is returned by StoreBackfill if the backfill was changed or forgotten since its caller read it.
	ErrBackfillChanged = state.ErrBackfillChanged

	// ErrLeadershipLost is the cause of a holder's context that ended because this node no longer leads. An operation
	// that fails with it may still have been stored.
	ErrLeadershipLost = errors.New("this node no longer leads the cluster")
	// ErrStopped is returned once Run is ending or has ended, and is then the cause of a holder's context.
	ErrStopped = errors.New("this node is stopping")
	// ErrNoLeader is returned by calls that the leader has to serve, while this node knows of no leader.
	ErrNoLeader = errors.New("no leader is known")
	// ErrHungUp is the likely cause if another node can be connected to, and does not answer.
	ErrHungUp = errors.New("the remote node closed the connection, " +
		"probably because cluster.tls differs between nodes or a certificate was rejected")
	// ErrNotMember is returned for a node that is no member of the cluster.
	ErrNotMember = errors.New("not a member of the cluster")
	// ErrHeld is returned by Hold while another Hold of the pipeline is under way on this node.
	ErrHeld = errors.New("this node already holds the pipeline's lease")
)
