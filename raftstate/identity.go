package raftstate

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"uuid"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/kafkasync/kafkasync"
)

// A Raft member is a node together with its data directory, which holds the node's vote and log.
// Each directory has a random ID, called its incarnation. A node that loses its directory rejoins
// as a different member, so it can neither vote twice in a term nor count as a replica of the lost
// entries. Node "a" at 10.0.0.1:7400 appears in the Raft configuration as "a#3f2c..." at
// "10.0.0.1:7400#3f2c...". If an older release created the directory without an ID, the member is
// "a".

const (
	dataDirIDSeparator = "#"
	// pendingDataDirID stands in for the incarnation (data directory ID) of a node that was added
	// but has not joined yet.
	pendingDataDirID = "awaited"
)

func serverID(id, dataDirID string) raft.ServerID {
	return raft.ServerID(appendDataDirID(id, dataDirID))
}

func serverAddress(address, dataDirID string) raft.ServerAddress {
	return raft.ServerAddress(appendDataDirID(address, dataDirID))
}

func appendDataDirID(idOrAddress, dataDirID string) string {
	if dataDirID == "" {
		return idOrAddress
	}
	return idOrAddress + dataDirIDSeparator + dataDirID
}

// nodeIDOf returns the node ID part of a member ID.
func nodeIDOf(id raft.ServerID) string {
	node, _, _ := strings.Cut(string(id), dataDirIDSeparator)
	return node
}

// splitAddress splits the address of a member into host:port and incarnation (the ID of its data
// directory).
func splitAddress(address raft.ServerAddress) (hostPort, incarnation string) {
	hostPort, incarnation, _ = strings.Cut(string(address), dataDirIDSeparator)
	return hostPort, incarnation
}

// peerOf returns the node ID and the host:port of a member.
func peerOf(member raft.Server) Peer {
	address, _ := splitAddress(member.Address)
	return Peer{ID: nodeIDOf(member.ID), Address: address}
}

func isAwaitingJoin(s raft.Server) bool {
	_, incarnation := splitAddress(s.Address)
	return incarnation == pendingDataDirID
}

func newDataDirID() string {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// storeOrCheckNodeID stores the node ID in an empty data directory. It fails if another node owns
// the directory.
func (s *storage) storeOrCheckNodeID(id string) error {
	owner, err := s.log.Get([]byte(keyNode))
	switch {
	case errors.Is(err, raftboltdb.ErrKeyNotFound):
		existing, err := raft.HasExistingState(s.log, s.log, s.snaps)
		if err != nil {
			return fmt.Errorf("checking the data directory for existing state: %w", err)
		}
		if existing {
			return s.damagedDataDirFault(errors.New("the directory contains state but no node id"))
		}

		if err := s.log.Set([]byte(keyNode), []byte(id)); err != nil {
			return fmt.Errorf("writing the node id to the data directory: %w", err)
		}
		return nil
	case err != nil:
		return fmt.Errorf("reading the node id from the data directory: %w", err)
	case string(owner) != id:
		return &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("the data directory %s belongs to node %q, but this is node %q", s.dir, owner, id),
			Fix:   "start this node with the node id that the directory belongs to, or give this node its own data directory",
		}
	}
	return nil
}

// loadIdentity loads the data directory's random ID (incarnation) and its cluster ID. A directory
// without log entries gets a new random ID at every start. The node is then a new Raft member: it
// is not bound by a term or cluster ID stored earlier, and other nodes cannot mistake it for the
// old member.
func (s *storage) loadIdentity() error {
	empty, err := s.isEmpty()
	if err != nil {
		return err
	}
	if empty {
		return s.assignNewDataDirID()
	}

	formed, err := s.wasClusterFormed()
	if err != nil {
		return err
	}
	if !formed { // the node has joined a cluster, but has not written keyFormed yet
		if err := s.log.Set([]byte(keyFormed), []byte{1}); err != nil {
			return fmt.Errorf("recording that the cluster was formed: %w", err)
		}
	}

	if s.incarnation, err = s.getString(keyIncarnation); err != nil {
		return fmt.Errorf("reading the data directory's unique id: %w", err)
	}
	if s.cluster, err = s.getString(keyCluster); err != nil {
		return fmt.Errorf("reading the cluster id from the data directory: %w", err)
	}

	if s.cluster == "" { // a single node's directory from an older release has no cluster ID
		return s.setClusterID(uuid.New().String())
	}
	return nil
}

func (s *storage) assignNewDataDirID() error {
	for _, key := range []string{keyTerm, keyVoteTerm} {
		if err := s.log.SetUint64([]byte(key), 0); err != nil {
			return fmt.Errorf("resetting the Raft term: %w", err)
		}
	}

	s.incarnation = newDataDirID()
	if err := s.log.Set([]byte(keyIncarnation), []byte(s.incarnation)); err != nil {
		return fmt.Errorf("writing the data directory's unique id: %w", err)
	}
	return nil
}

// getString returns the value of a key; "" if there is none.
func (s *storage) getString(key string) (string, error) {
	value, err := s.log.Get([]byte(key))
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return "", nil
	}
	return string(value), err
}

// setClusterID stores the directory's cluster ID. It fails if the directory belongs to another
// cluster.
func (s *storage) setClusterID(cluster string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch s.cluster {
	case cluster:
		return nil
	case "":
	default:
		return fmt.Errorf("joining cluster %s: the data directory belongs to cluster %s", cluster, s.cluster)
	}

	if err := s.log.Set([]byte(keyCluster), []byte(cluster)); err != nil {
		return fmt.Errorf("writing the cluster id to the data directory: %w", err)
	}
	s.cluster = cluster
	return nil
}

func (s *storage) clusterID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cluster
}

// isEmpty reports whether the directory holds neither log entries nor snapshots.
func (s *storage) isEmpty() (bool, error) {
	last, err := s.log.LastIndex()
	if err != nil {
		return false, fmt.Errorf("reading Raft log: %w", err)
	}
	snaps, err := s.snaps.List()
	if err != nil {
		return false, fmt.Errorf("listing snapshots: %w", err)
	}
	return last == 0 && len(snaps) == 0, nil
}
