package raftstate

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/kafkasync/kafkasync"
)

// A member of the cluster is an incarnation: a node together with the one data
// folder that holds its vote and its part of the log. A node that lost the folder comes
// back under the same ID as another member, so that it can neither vote a second
// time in a term nor count as a copy of entries that it no longer has. In the Raft
// configuration it is "a#3f2c..." at "10.0.0.1:7400#3f2c...", elsewhere a at 10.0.0.1:7400.
// A folder that a release without incarnations created is the member "a".

const (
	incarnationMark = "#"
	// awaited is the incarnation of a node that was added and has not joined yet.
	awaited = "awaited"
)

func serverID(id, incarnation string) raft.ServerID { return raft.ServerID(marked(id, incarnation)) }

func serverAddress(address, incarnation string) raft.ServerAddress {
	return raft.ServerAddress(marked(address, incarnation))
}

func marked(s, incarnation string) string {
	if incarnation == "" {
		return s
	}
	return s + incarnationMark + incarnation
}

// nodeOf returns the ID of the node of which a member is an incarnation.
func nodeOf(id raft.ServerID) string {
	node, _, _ := strings.Cut(string(id), incarnationMark)
	return node
}

// splitAddress splits the address of a member into host:port and incarnation.
func splitAddress(address raft.ServerAddress) (hostPort, incarnation string) {
	hostPort, incarnation, _ = strings.Cut(string(address), incarnationMark)
	return hostPort, incarnation
}

func isAwaited(s raft.Server) bool {
	_, incarnation := splitAddress(s.Address)
	return incarnation == awaited
}

func newIncarnation() string {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// claim stores the node's ID in an empty folder, and fails if the folder belongs to another node.
func (s *store) claim(id string) error {
	owner, err := s.log.Get([]byte(keyNode))
	switch {
	case errors.Is(err, raftboltdb.ErrKeyNotFound):
		existing, err := raft.HasExistingState(s.log, s.log, s.snaps)
		if err != nil {
			return fmt.Errorf("checking the data directory for existing state: %w", err)
		}
		if existing {
			return s.damaged(errors.New("the directory contains state but no node id"))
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

// identify reads the incarnation and the cluster of the folder. A folder without entries gets a new incarnation at
// every start. The one before may have stored a term or a cluster, which must not bind the new one; and nodes that
// remember the old incarnation must not take the new one for it.
func (s *store) identify() error {
	empty, err := s.empty()
	if err != nil {
		return err
	}
	if empty {
		return s.beginAnew()
	}
	formed, err := s.formed()
	if err != nil {
		return err
	}
	if !formed { // it has joined a cluster and stored entries, but not this key yet
		if err := s.log.Set([]byte(keyFormed), []byte{1}); err != nil {
			return fmt.Errorf("recording that the cluster was formed: %w", err)
		}
	}
	if s.incarnation, err = s.text(keyIncarnation); err != nil {
		return fmt.Errorf("reading the data directory's unique id: %w", err)
	}
	if s.cluster, err = s.text(keyCluster); err != nil {
		return fmt.Errorf("reading the cluster id from the data directory: %w", err)
	}
	if s.cluster == "" { // a release without this key created it, for a lone node
		return s.join(newUUID())
	}
	return nil
}

func (s *store) beginAnew() error {
	for _, key := range []string{keyTerm, keyVoteTerm} {
		if err := s.log.SetUint64([]byte(key), 0); err != nil {
			return fmt.Errorf("resetting the Raft term: %w", err)
		}
	}
	s.incarnation = newIncarnation()
	if err := s.log.Set([]byte(keyIncarnation), []byte(s.incarnation)); err != nil {
		return fmt.Errorf("writing the data directory's unique id: %w", err)
	}
	return nil
}

// text returns the value of a key; "" if there is none.
func (s *store) text(key string) (string, error) {
	value, err := s.log.Get([]byte(key))
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return "", nil
	}
	return string(value), err
}

// join stores the cluster that the folder belongs to. It fails if the folder belongs to another one.
func (s *store) join(cluster string) error {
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

func (s *store) clusterID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cluster
}

// empty reports whether the folder holds neither log entries nor snapshots.
func (s *store) empty() (bool, error) {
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
