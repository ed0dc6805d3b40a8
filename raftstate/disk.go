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

// hangChecks is the number of waits of a write. It gets its time in this many short waits, not in one long one: if the whole process
// was frozen, only one of them has run out, and the disk still has the others.
const hangChecks = 10

var errHangs = errors.New("a disk write timed out")

// disk is the file of the Raft log. After the first write that failed it refuses all others: a node that cannot store its votes
// and entries must not go on acknowledging them, and if a later write succeeded, the log would have a hole.
type disk struct {
	*raftboltdb.BoltStore

	dir      string
	before   func() error  // called before each write: see Config.Disk
	limit    time.Duration // see Config.DiskTimeout
	pending  atomic.Int32  // writes under way, also those that were given up
	failed   chan struct{}
	released chan struct{} // closed once the node is cut off from the others: unblocks SetUint64

	mu         sync.Mutex
	err        error       // the first write error; set before failed is closed
	running    bool        // the Raft library runs, and watchDisk waits for failed
	expendable func() bool // whether the others can go on without this node; nil until it takes part
}

func newDisk(file *raftboltdb.BoltStore, c Config) *disk {
	return &disk{BoltStore: file, dir: c.Dir, before: c.Disk, limit: c.DiskTimeout, failed: make(chan struct{}), released: make(chan struct{})}
}

// Close closes the file, after a write that is under way. It does not wait for one that was given up: then the folder stays locked until the
// process ends.
func (d *disk) Close() error {
	if d.pending.Load() > 0 && errors.Is(d.failure(), errHangs) {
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

// SetUint64 stores the value of a key. It hides a failure to store the term, because the library would end the whole
// process. While the library runs, SetUint64 blocks after such a failure until the node is cut off from the others, and then
// returns nil. The library goes on as if the term were stored, but none of its messages reaches another node, and its
// vote in that term fails to be stored as well.
func (d *disk) SetUint64(key []byte, value uint64) error {
	err := d.write(func() error { return d.BoltStore.SetUint64(key, value) })
	if err == nil || string(key) != keyTerm || !d.isRunning() {
		return err
	}
	<-d.released
	return nil
}

func (d *disk) write(fn func() error) error {
	if err := d.failure(); err != nil {
		return err
	}
	err := d.await(func() error {
		if err := d.before(); err != nil {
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

// await returns the result of a write. If that takes longer than the limit and the others can go on without this node, it
// returns errHangs: a leader that waits for its disk still sends heartbeats, so that nobody else would lead. A write that
// was given up may still succeed. That is the same as a crash after it, before anybody was told.
func (d *disk) await(write func() error) error {
	d.mu.Lock()
	expendable := d.expendable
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
	for inspections := 1; ; inspections++ {
		select {
		case err := <-written:
			return err
		case <-time.After(d.limit / hangChecks):
			if inspections < hangChecks || !expendable() {
				continue
			}
		}
		select {
		case err := <-written: // while the others were asked
			return err
		default:
			return errHangs
		}
	}
}

func (d *disk) failure() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}

// markRunning records that the Raft library writes from now on. The library does not return these errors to this
// package; watchDisk waits for failed instead.
func (d *disk) markRunning() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running = true
}

// takePart records that this node takes part in the cluster, and how to find out whether the others can go on without it.
func (d *disk) takePart(expendable func() bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expendable = expendable
}

func (d *disk) isRunning() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.running
}

// release unblocks SetUint64. It is called once, when the node is cut off from the others or Raft has ended.
func (d *disk) release() { close(d.released) }
