// Package raftstate replicates the cluster's state through Raft. A single node runs the same code
// as a larger cluster. Package state defines the replicated state and its encoding; this package is
// the node that stores it.
//
// For each pipeline, the state holds who may run it (the lease and its epoch), its checkpoint, the
// reserved message sequence numbers, whether its database setup has started, its captured tables,
// the changes that they have missed, and its backfills. For the whole cluster, it holds the topics
// whose messages are resent after a delay, and each member's rules that request such delay
// messages.
//
// The package never carries row traffic and never compares positions (only their source can). Its
// state machine uses no clock, random numbers or disk.
//
// # Guarantees
//
//   - A Commit, ReserveSequenceNumbersUpTo, MarkServerSetupStarted or RegisterDelayedTopic
//     that returned nil is on the disks of a quorum, and survives the crash of any smaller number
//     of nodes.
//   - Every grant of a pipeline's lease increments the epoch, and nothing is ever stored under an
//     older epoch. A previous lease holder is fenced even if its successor is on the same node.
//   - A topic stays registered for delay messages until it is unregistered by a caller that has
//     seen the latest list of topics and the latest rules of all members.
//   - A lease holder's context is canceled when this node loses leadership.
//   - A cluster is bootstrapped only once. A node that lost its data directory rejoins as a new
//     member that has neither voted nor acknowledged an entry. The cluster stops if a majority has
//     lost its data.
//   - The same commands produce the same state on every node and in every release. Commands are
//     versioned, their encoding never changes, and a node stops rather than skip a command that it
//     cannot decode.
//
// # From a checkpoint to a quorum
//
// Kafka has acknowledged a batch, and the pipeline stores the position after it.
//
//  1. Run has opened the data directory and started Raft (run.go, storage.go). It now follows the
//     changes of leadership (node.go).
//  2. This node became the leader, and HoldLease acquired the pipeline's lease under a new epoch
//     (lease_hold.go). The pipeline runs for as long as it holds that lease.
//  3. The pipeline calls Lease.Commit, which builds a command of the position, the epoch and a
//     commit number (lease.go). propose encodes the command and hands it to Raft (propose.go).
//  4. Raft appends the command to its log (disk.go), and sends it to the followers. All traffic
//     between nodes shares one port (mux.go, mux_stream.go).
//  5. Once a quorum has the command, each node applies it to its own copy of the state (machine.go,
//     package state). The leader's result is the result of Commit.
//
// # What can go wrong
//
//   - Another lease was granted meanwhile. Step 5 rejects the command on every node, and Commit
//     returns ErrFenced.
//   - This node loses leadership during step 4. Commit fails, but the command may still be applied.
//     That is safe, because Kafka has the batch.
//   - A write to the disk fails or hangs. The node stops, so that the others continue (disk.go).
//   - A node returns with an empty data directory. Its member ID includes the directory's own ID,
//     so it cannot vote as its former self (identity.go), and has to join again (join.go).
//   - A caller has another token or format. The gate refuses it (gate.go, refusal.go). While the
//     token is being changed, the previous one still counts (keyring.go).
//   - A member's address moves (addresses.go), or its host name now resolves to another machine
//     (mux_renew.go). A node that has taken over the address never answers for it (peer_named.go).
//
// # Reading order
//
// Read raftstate.go and config.go, and then the files in the order above. The others can be read on
// their own:
//
//   - formation.go, membership.go, transfer.go: forming a cluster, changing its members, and
//     handing over leadership
//   - peer.go, peer_caller.go: the requests that nodes send each other outside Raft
//   - migrate.go: bringing the state of an earlier format up to date, before any other write
//   - delayrules.go: the members' delay rules
//   - stores.go, staleness.go, deferred.go, horizons.go, consumers.go, events.go: values that other
//     packages keep in buckets (see state.Bucket)
//   - status.go, log.go: what an operator sees
package raftstate
