package raftstate

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/kafkasync/kafkasync"
)

// hangChecks is the number of short timers into which the write timeout is divided. If the whole
// process is suspended, only one timer expires, so the disk is not blamed for the pause.
const hangChecks = 10

var errWriteTimeout = errors.New("a disk write timed out")

// disk wraps the Raft log file. After one write fails, all later writes fail too: a node that
// cannot persist votes and entries must stop acknowledging them, and a later successful write would
// leave a hole in the log.
type disk struct {
	*raftboltdb.BoltStore

	dir         string
	beforeWrite func() error  // called before each write: see Config.Disk
	timeout     time.Duration // see Config.DiskTimeout
	pending     atomic.Int32  // writes in progress, including those that timed out
	failed      chan struct{}
	released    chan struct{} // closed once the node is disconnected; unblocks SetUint64
	// running is set once Raft has started. From then on, the Raft library does not return write
	// errors to this package, so watchDisk detects them through the channel failed.
	running atomic.Bool

	mu  sync.Mutex
	err error // the first write error; set before failed is closed
	// othersHaveQuorum reports whether the other nodes have a quorum without this one. It is nil
	// until Raft has started.
	othersHaveQuorum func() bool
}

func newDisk(file *raftboltdb.BoltStore, c Config) *disk {
	return &disk{
		BoltStore:   file,
		dir:         c.Dir,
		beforeWrite: c.Disk,
		timeout:     c.DiskTimeout,
		failed:      make(chan struct{}),
		released:    make(chan struct{}),
	}
}

// Close closes the file once the current write has finished. If a timed-out write is still pending,
// Close returns at once and the directory stays locked until the process exits.
func (d *disk) Close() error {
	if d.pending.Load() > 0 && errors.Is(d.firstWriteError(), errWriteTimeout) {
		return nil
	}
	return d.BoltStore.Close()
}

// StoreLog stores one entry.
func (d *disk) StoreLog(entry *raft.Log) error {
	return d.write(func() error { return d.BoltStore.StoreLog(entry) })
}

// StoreLogs stores entries.
func (d *disk) StoreLogs(entries []*raft.Log) error {
	return d.write(func() error { return d.BoltStore.StoreLogs(entries) })
}

// DeleteRange deletes entries.
func (d *disk) DeleteRange(first, last uint64) error {
	return d.write(func() error { return d.BoltStore.DeleteRange(first, last) })
}

// Set stores the value of a key.
func (d *disk) Set(key, value []byte) error {
	return d.write(func() error { return d.BoltStore.Set(key, value) })
}

// SetUint64 stores the value of a key. The Raft library would panic if storing the term failed. So
// once Raft is running, SetUint64 hides that failure: it blocks until the node is disconnected from
// its peers, and returns nil. The library then continues as if the term were stored, but its
// messages reach no other node, and storing a vote fails too.
func (d *disk) SetUint64(key []byte, value uint64) error {
	err := d.write(func() error { return d.BoltStore.SetUint64(key, value) })
	if err == nil || string(key) != keyTerm || !d.running.Load() {
		return err
	}
	<-d.released
	return nil
}

func (d *disk) write(fn func() error) error {
	if err := d.firstWriteError(); err != nil {
		return err
	}

	err := d.writeWithTimeout(func() error {
		if err := d.beforeWrite(); err != nil {
			return err
		}
		return fn()
	})
	if err == nil {
		return nil
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err == nil {
		d.err = &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("the Raft log in the data directory %s cannot be written", d.dir),
			Fix:   "free disk space or repair the disk, and restart this node; in a cluster, the other nodes continue without this node",
			Err:   err,
		}
		close(d.failed)
	}
	return d.err
}

// writeWithTimeout runs write and returns its result. It returns errWriteTimeout if the write
// exceeds the timeout and the other nodes have a quorum without this node.
//
// The timeout is needed because a leader with a hung disk still sends heartbeats, so no other node
// would take over. A timed-out write may still succeed later. That is equivalent to a crash between
// a write and its acknowledgment.
func (d *disk) writeWithTimeout(write func() error) error {
	d.mu.Lock()
	expendable := d.othersHaveQuorum
	d.mu.Unlock()
	if expendable == nil {
		return write()
	}

	written := make(chan error, 1)
	d.pending.Add(1)
	go func() {
		err := write()
		d.pending.Add(-1)
		written <- err
	}()

	for checks := 1; ; checks++ {
		select {
		case err := <-written:
			return err
		case <-time.After(d.timeout / hangChecks):
			if checks < hangChecks || !expendable() {
				continue
			}
		}

		select {
		case err := <-written: // finished while expendable was polling the other nodes
			return err
		default:
			return errWriteTimeout
		}
	}
}

func (d *disk) firstWriteError() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}

// enableWriteTimeoutWhen makes writes time out whenever the callback reports that the other nodes
// have a quorum without this one.
func (d *disk) enableWriteTimeoutWhen(othersHaveQuorum func() bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.othersHaveQuorum = othersHaveQuorum
}

// unblockFailedTermWrite wakes up a SetUint64 call that has failed to store the Raft term. That
// call blocks, so that the node does not talk to its peers in a term that is not on disk. Call this
// method once, after the node has been disconnected or Raft has stopped.
func (d *disk) unblockFailedTermWrite() { close(d.released) }
