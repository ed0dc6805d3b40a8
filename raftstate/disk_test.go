package raftstate_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate"
)

// brokenDisk fails every write after a given number of them.
type brokenDisk struct {
	hangs chan struct{} // if it is set, these writes wait until it is closed

	mu   sync.Mutex
	left int
}

func (d *brokenDisk) write() error {
	d.mu.Lock()
	d.left--
	fails := d.left < 0
	d.mu.Unlock()

	if !fails {
		return nil
	}
	if d.hangs != nil {
		<-d.hangs
	}
	return errors.New("no space left on device")
}

func (d *brokenDisk) fail() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.left = 0
}

func TestDisk_FailureStopsOnlyThatNode(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		role  string
		hangs bool
		says  string
	}{
		{"leader", false, "no space left on device"},
		{"follower", false, "no space left on device"},
		{"leader", true, "a disk write timed out"}, // it still sends heartbeats
	} {
		role := tt.role

		t.Run(fmt.Sprintf("%s, hangs %t", role, tt.hangs), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := newCluster(t, "a", "b", "c")
				disks := map[string]*brokenDisk{}
				ended := map[string]<-chan error{}
				for _, p := range c.peers {
					disk := &brokenDisk{left: 1 << 30}
					disks[p.ID] = disk
					c.adjust = func(cfg *raftstate.Config) { cfg.Disk = disk.write }
					if tt.hangs {
						disk.hangs = make(chan struct{})
						c.adjust = func(cfg *raftstate.Config) { cfg.Disk, cfg.DiskTimeout = disk.write, time.Second }
					}
					_, ended[p.ID], _ = c.launch(p.ID)
					if tt.hangs {
						t.Cleanup(func() { close(disk.hangs) })
					}
				}

				c.awaitVoters("a", "b", "c")
				granted := c.compete("shop")
				first := receive(t, granted)
				broken := first.node
				if role == "follower" {
					broken = c.follower()
				}
				disks[broken].fail()

				commit := func(h heldLease, n int) error {
					ctx, cancel := context.WithTimeout(t.Context(), patience)
					defer cancel()
					return h.lease.Commit(ctx, underEpoch(h.lease.LeaseEpoch(), n))
				}

				err := commit(first, 1)
				if role == "follower" && err != nil {
					t.Errorf("got %v, want two nodes to be enough", err)
				}

				err = receive(t, ended[broken])
				for _, want := range []string{"the Raft log in the data directory", "cannot be written", tt.says} {
					if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), want) {
						t.Errorf("got %v, want %q in it", err, want)
					}
				}

				if role == "leader" {
					first = receive(t, granted)
					if first.node == broken {
						t.Fatal("got the lease on the node whose disk fails, want it on another")
					}
				}
				if err := commit(first, 2); err != nil {
					t.Errorf("got %v, want the others to continue", err)
				}
			})
		})
	}
}

func TestDisk_NoWriteTimeoutIfQuorumNeedsThisNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		var slow atomic.Pointer[string] // the node whose disk is slow
		works := make(chan struct{})
		asked := make(chan string, 1000)
		repair := sync.OnceFunc(func() { close(works) })

		for _, p := range c.peers {
			c.adjust = func(cfg *raftstate.Config) {
				cfg.DiskTimeout = 500 * time.Millisecond
				cfg.Disk = func() error {
					if id := slow.Load(); id != nil && *id == p.ID {
						<-works
					}
					return nil
				}
				dial := cfg.Dial
				cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
					if id := slow.Load(); id != nil && *id == p.ID {
						asked <- address
					}
					return dial(ctx, address)
				}
			}
			c.start(p.ID)
		}

		c.awaitVoters("a", "b", "c")
		leading := receive(t, c.compete("shop"))
		gone := c.follower()
		c.stop(gone)
		slow.Store(&leading.node)
		t.Cleanup(repair)

		committed := make(chan error, 1)
		go func() { committed <- leading.lease.Commit(t.Context(), underEpoch(leading.lease.LeaseEpoch(), 1)) }()
		for _, p := range c.peers {
			// The timeout is rechecked repeatedly.
			for n := 0; n < 3 && p.ID != gone && p.ID != leading.node; {
				if receive(t, asked) == p.Address {
					n++
				}
			}
		}

		repair()
		if err := receive(t, committed); err != nil {
			t.Errorf("got %v, want the leader to continue once its disk works", err)
		}
	})
}

// The Raft library panics if it cannot store a term.
func TestDisk_TermWriteFailureDoesNotPanic(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		disk := &brokenDisk{left: 1 << 30}
		for _, id := range []string{"b", "c"} {
			c.start(id)
		}
		c.adjust = func(cfg *raftstate.Config) { cfg.Disk = disk.write }
		_, ended, _ := c.launch("a")

		c.awaitVoters("a", "b", "c")
		eventually(t, "another node to lead", func() bool {
			return c.nodes["b"].Status().Leader != "a" || c.nodes["b"].TransferLeadership(t.Context(), "b") == nil
		})

		disk.fail()
		leader := c.leader()
		to := "b"
		if leader == "b" {
			to = "c"
		}
		// A new term, which a has to store.
		if err := c.nodes[leader].TransferLeadership(t.Context(), to); err != nil {
			t.Fatal(err)
		}
		if err := receive(t, ended); kafkasync.ClassOf(err) != kafkasync.Wait {
			t.Errorf("got %v, want the disk to be named", err)
		}
	})
}
