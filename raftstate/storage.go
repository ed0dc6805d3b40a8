package raftstate

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"time"
	"uuid"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/kafkasync/kafkasync"
)

const (
	logFile = "raft.db"
	// lockWait is how long openStorage waits for another process to unlock the directory.
	lockWait = 200 * time.Millisecond
	// retainedSnapshots is 2, so that if the newest snapshot is damaged, the state can be rebuilt
	// from the older one and the log.
	retainedSnapshots = 2

	keyNode        = "kafkasync/node"        // ID of the node that owns the directory
	keyIncarnation = "kafkasync/incarnation" // see identity.go
	keyCluster     = "kafkasync/cluster"     // ID of the directory's cluster
	keyKeyring     = "kafkasync/keyring"     // see keyring.go
	// keyFormed is set once the directory holds Raft log entries, so that a later loss of the
	// entries can be detected.
	keyFormed   = "kafkasync/formed"
	keyTerm     = "CurrentTerm"  // written by the Raft library
	keyVoteTerm = "LastVoteTerm" // written by the Raft library
)

// storage is a node's data directory: the Raft log, the vote and the snapshots. The lock on the log
// file serves as the lock on the directory.
type storage struct {
	dir   string
	log   *disk
	snaps *raft.FileSnapshotStore

	incarnation string // the directory's random ID; "" if an older release created it

	mu      sync.Mutex
	cluster string // cluster ID; "" before the node joins a cluster
}

// openStorage opens the data directory, and checks that it belongs to this node and is complete.
func openStorage(c Config) (_ *storage, err error) {
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("creating data directory: %w", err)
	}

	s := &storage{dir: c.Dir}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.close())
		}
	}()

	err = s.convertPanicToError(func() error {
		if err := s.open(c); err != nil {
			return err
		}
		if err := s.storeOrCheckNodeID(c.ID); err != nil {
			return err
		}
		if err := s.checkRaftLogIsComplete(); err != nil {
			return err
		}
		return s.loadIdentity()
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (s *storage) open(c Config) error {
	file, err := raftboltdb.New(raftboltdb.Options{
		Path: filepath.Join(s.dir, logFile),
		// Do not set NoFreelistSync: bbolt would scan for free pages at startup in its own
		// goroutine, where a panic on a damaged file cannot be recovered.
		BoltOptions: &bbolt.Options{Timeout: lockWait},
	})
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("another process is using the data directory %s", s.dir),
			Fix:   "stop that process, or give this node its own data directory",
			Err:   err,
		}
	case errors.Is(err, bolterrors.ErrInvalid), errors.Is(err, bolterrors.ErrChecksum), errors.Is(err, bolterrors.ErrVersionMismatch):
		return s.damagedDataDirFault(err)
	case err != nil:
		return fmt.Errorf("opening Raft log: %w", err)
	}

	s.log = newDisk(file, c)
	s.snaps, err = raft.NewFileSnapshotStoreWithLogger(s.dir, retainedSnapshots, newLogAdapter(c.Logger))
	if err != nil {
		return fmt.Errorf("opening snapshots: %w", err)
	}
	return nil
}

// checkRaftLogIsComplete detects a log or snapshots that were lost while the node was down. Raft
// itself would start with a hole in its log, or vote as if it were new.
func (s *storage) checkRaftLogIsComplete() error {
	first, err := s.log.FirstIndex()
	if err != nil {
		return fmt.Errorf("reading Raft log: %w", err)
	}

	snaps, err := s.snaps.List()
	if err != nil {
		return fmt.Errorf("listing snapshots: %w", err)
	}
	var covered uint64
	if len(snaps) > 0 {
		covered = snaps[0].Index
	}

	formed, err := s.wasClusterFormed()
	if err != nil {
		return err
	}

	switch {
	case first > covered+1:
		return s.damagedDataDirFault(fmt.Errorf("the Raft log starts at entry %d, but the snapshots end at %d", first, covered))
	case first == 0 && covered == 0 && formed:
		return s.damagedDataDirFault(errors.New("its Raft log and its snapshots are missing"))
	}
	return nil
}

func (s *storage) wasClusterFormed() (bool, error) {
	formed, err := s.getString(keyFormed)
	if err != nil {
		return false, fmt.Errorf("checking whether the cluster was formed: %w", err)
	}
	return formed != "", nil
}

// bootstrap writes the initial configuration of a new cluster to an empty directory.
func (s *storage) bootstrap(rc *raft.Config, transport raft.Transport, first raft.Configuration) error {
	if err := s.setClusterID(uuid.New().String()); err != nil {
		return err
	}

	if err := raft.BootstrapCluster(rc, s.log, s.log, s.snaps, transport, first); err != nil {
		return fmt.Errorf("forming the cluster: %w", err)
	}

	if err := s.log.Set([]byte(keyFormed), []byte{1}); err != nil {
		return fmt.Errorf("recording that the cluster was formed: %w", err)
	}
	return nil
}

// convertPanicToError calls readFiles and converts a panic to an error. bbolt and the
// Raft library panic on a damaged file, and reading a truncated file through its memory map causes
// a fault.
func (s *storage) convertPanicToError(readFiles func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = s.damagedDataDirFault(fmt.Errorf("reading the directory: %v", p))
		}
	}()
	return readFiles()
}

func (s *storage) damagedDataDirFault(cause error) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("the data directory %s is damaged", s.dir),
		Risk:  "each pipeline's WAL or binlog position, unless another node has a copy",
		Fix: "rename the damaged directory, and restart this node. " +
			"If no other node has a copy of a pipeline's position, that pipeline stops and reports how to resume",
		Err: cause,
	}
}

func (s *storage) close() error {
	if s.log == nil {
		return nil
	}
	if err := s.log.Close(); err != nil {
		return fmt.Errorf("closing Raft log: %w", err)
	}
	return nil
}
