package raftstate_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Only the first node in the config file could bootstrap a second cluster.
func TestWipedNode_RejoinsAsNewMember(t *testing.T) {
	t.Parallel()
	for _, id := range []string{"a", "b"} {
		t.Run("node "+id, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := startCluster(t)
				granted := c.compete("shop")
				first := receive(t, granted)
				if err := first.lease.Commit(t.Context(), underEpoch(first.lease.LeaseEpoch(), 1)); err != nil {
					t.Fatal(err)
				}
				before := slices.Sorted(maps.Keys(c.nodes["c"].Incarnations()))
				cluster := c.nodes[first.node].Status().ClusterID

				c.kill(id)
				c.wipe(id)
				n := c.start(id)
				c.awaitVoters("a", "b", "c")
				after := slices.Sorted(maps.Keys(n.Incarnations()))
				for i := range before {
					if node, _, _ := strings.Cut(before[i], "#"); (before[i] == after[i]) != (node != id) {
						t.Errorf("got members %v after %v, want a new incarnation of %s and the others as before",
							after, before, id)
					}
				}
				eventually(t, "the node to know what was committed", func() bool {
					s := n.Status()
					return s.ClusterID == cluster && len(s.Pipelines) == 1 &&
						s.Pipelines[0].Position == underEpoch(first.lease.LeaseEpoch(), 1)
				})
			})
		})
	}
}

// The other nodes were added later, and the first node's config file was never updated.
func TestWipedNode_DoesNotFormSecondCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		all := c.peers
		c.peers = all[:1]
		a := c.start("a")
		eventually(t, "the first node to lead", func() bool { return a.Status().Role == "leader" })

		c.peers = all
		for _, p := range all[1:] {
			if err := a.AddMember(t.Context(), p); err != nil {
				t.Fatal(err)
			}
			c.start(p.ID)
		}
		c.awaitVoters("a", "b", "c")

		c.kill("a")
		c.wipe("a")
		c.leader() // it will call the node

		c.peers = all[:1]
		_, ended, _ := c.launch("a")
		err := receive(t, ended)
		if kafkasync.ClassOf(err) != kafkasync.Stop ||
			!strings.Contains(err.Error(), "list all nodes of that cluster under cluster.nodes") {
			t.Errorf("got %v, want it to ask for the members", err)
		}
		c.peers = all
		c.start("a")
		c.awaitVoters("a", "b", "c")
	})
}

func TestWipedNode_RestoresFromSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		c.adjust = func(cfg *raftstate.Config) { cfg.SnapshotThreshold = 5 }
		for _, p := range c.peers {
			c.start(p.ID)
		}
		c.awaitVoters("a", "b", "c")

		first := receive(t, c.compete("shop"))
		lost := c.follower()
		c.kill(lost)
		c.wipe(lost)

		var last source.Position
		for n := range 50 {
			last = underEpoch(first.lease.LeaseEpoch(), n+1)
			if err := first.lease.Commit(t.Context(), last); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.nodes[first.node].TakeSnapshot(); err != nil {
			t.Fatal(err)
		}

		for range 2 {
			c.start(lost)
			c.awaitVoters("a", "b", "c")
			eventually(t, "the node to know what was committed", func() bool {
				s := c.nodes[lost].Status()
				return len(s.Pipelines) == 1 && s.Pipelines[0].Position == last
			})
			c.kill(lost)
		}
	})
}

func TestMajorityLost_WipedNodesDoNotFormNewCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		first := receive(t, c.compete("shop"))
		if err := first.lease.Commit(t.Context(), "p1"); err != nil {
			t.Fatal(err)
		}

		eventually(t, "the node that is left to know what was committed", func() bool {
			s := c.nodes["c"].Status()
			return len(s.Pipelines) == 1 && s.Pipelines[0].Position == "p1"
		})

		for _, id := range []string{"a", "b"} {
			c.kill(id)
			c.wipe(id)
		}
		_, a, _ := c.launch("a")
		_, b, _ := c.launch("b")

		// The first node that sees that the other one lost its directory ends with a Fault.
		ended := make(chan error, 2)
		go func() { ended <- <-a }()
		go func() { ended <- <-b }()
		err := receive(t, ended)
		for _, want := range []string{"2 of the 3 voting nodes are lost (", "force a recovery of the cluster"} {
			if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q in it", err, want)
			}
		}
		if s := c.nodes["c"].Status(); s.Leader != "" || s.Pipelines[0].Position != "p1" {
			t.Errorf("got %+v, want what is left, and no leader", s)
		}
	})
}

// The wiped nodes exit when they detect the loss, so only the survivor can report it.
func TestMajorityLost_SurvivingNodeKeepsReportingTheLoss(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		lost := func() bool {
			err := c.nodes["c"].Ready()
			return kafkasync.ClassOf(err) == kafkasync.Stop &&
				strings.Contains(err.Error(), "2 of the 3 voting nodes are lost")
		}

		for _, id := range []string{"a", "b"} {
			c.kill(id)
			c.wipe(id)
		}
		c.timeout = time.Hour // so that they do not exit
		c.start("a")
		c.start("b")
		eventually(t, "the node that is left to see the empty folders", lost)

		c.stop("a")
		c.stop("b")
		for range 5 { // it polls once per election timeout
			wait.For(t.Context(), 300*time.Millisecond)
			if !lost() {
				t.Fatalf("got %v, want the lost data directories reported", c.nodes["c"].Ready())
			}
		}
	})
}

func TestWipedNode_DoesNotVoteUnderOldMemberID(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		leader := c.leader()

		lost, other := "", ""
		for id := range c.nodes {
			switch {
			case id == leader:
			case lost == "":
				lost = id
			default:
				other = id
			}
		}

		// Without a leader, the wiped node cannot be admitted again. The other node counts it as a
		// voter and cannot win an election.
		c.kill(leader)
		c.kill(lost)
		c.wipe(lost)
		_, ended, _ := c.launch(lost)
		granted := c.compete("shop")

		eventually(t, "the wiped node to find the cluster", func() bool {
			err := c.nodes[lost].Ready()
			return err != nil && strings.Contains(err.Error(), "which currently has no leader")
		})
		eventually(t, "the other to look for votes", func() bool {
			err := c.nodes[other].Ready()
			return err != nil && strings.Contains(err.Error(), "no leader is known")
		})

		c.start(leader)
		c.enter(leader, "shop", granted)
		receive(t, granted)
		c.awaitVoters("a", "b", "c")
		select {
		case err := <-ended:
			t.Errorf("node %s ended: %v", lost, err)
		default:
		}
	})
}

func TestJoin_RejectsNodeOfOtherCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		lone := c.config("b")
		lone.Peers = nil
		n, stop := runNode(t, lone)
		eventually(t, "the lone node to lead", func() bool { return n.Status().Role == "leader" })
		stop()

		c.start("b") // with the cluster's config file and its old directory
		_, a, _ := c.launch("a")
		_, third, _ := c.launch("c")
		for id, ended := range map[string]<-chan error{"a": a, "c": third} {
			err := receive(t, ended)
			for _, want := range []string{
				`node "b" already belongs to a cluster that does not include node "` + id + `"`,
				"member add " + id + " " + c.address(id) + " --yes", `rename the data directory of node "b"`,
			} {
				if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want %q in it", err, want)
				}
			}
		}
	})
}

func TestJoin_RejectsDuplicateNodeID(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)

		second := c.config("b")
		second.Dir = t.TempDir()
		second.Address = c.net.join("b")
		second.Peers = []raftstate.Peer{c.peers[0], {ID: "b", Address: second.Address}, c.peers[2]}

		err := runUntilError(t, second)
		if kafkasync.ClassOf(err) != kafkasync.Stop ||
			!strings.Contains(err.Error(), `another node with the id "b" is already running`) {
			t.Errorf("got %v, want the first to be named", err)
		}
		c.awaitVoters("a", "b", "c")
	})
}

func TestDiscovery_DetectsClonedNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		clone := c.config("b")
		clone.Dir = filepath.Join(t.TempDir(), "b")

		c.stop("b")
		if err := os.CopyFS(clone.Dir, os.DirFS(filepath.Join(c.dir, "b"))); err != nil {
			t.Fatal(err)
		}
		c.start("b")
		c.awaitVoters("a", "b", "c")

		original := clone.Address
		clone.Address = c.net.join("b")
		clone.Peers = []raftstate.Peer{c.peers[0], {ID: "b", Address: clone.Address}, c.peers[2]}

		err := runUntilError(t, clone)
		want := `node "b" is already running at ` + original + ", with a copy"
		if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
		c.awaitVoters("a", "b", "c")
	})
}

// The node is killed before each of its disk writes in turn.
func TestBootstrap_SurvivesCrashAtEveryStep(t *testing.T) {
	t.Parallel()
	for step := range 15 {
		t.Run(fmt.Sprintf("after %d writes", step), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := newCluster(t, "a", "b", "c")

				c.adjust = func(cfg *raftstate.Config) { cfg.Disk = (&brokenDisk{left: step}).write }
				_, ended, _ := c.launch("a")
				c.adjust = nil
				c.start("b")
				c.start("c")
				err := receive(t, ended)
				if !strings.Contains(err.Error(), "cannot be written: no space left on device") {
					t.Errorf("got %v, want the disk to be named", err)
				}

				delete(c.nodes, "a")
				c.start("a")
				c.awaitVoters("a", "b", "c")
				if h := receive(t, c.compete("shop")); h.lease.LeaseEpoch() != 1 {
					t.Errorf("got epoch %d, want the first", h.lease.LeaseEpoch())
				}
			})
		})
	}
}

func TestStorage_DataDirIDSurvivesRestartOfClusterMember(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		before := c.nodes["a"].Incarnations()

		for _, id := range []string{"a", "b", "c"} {
			c.kill(id)
		}
		for _, id := range []string{"c", "b", "a"} {
			c.start(id)
		}
		c.awaitVoters("a", "b", "c")
		if after := c.nodes["a"].Incarnations(); !maps.Equal(before, after) {
			t.Errorf("got %v, want %v", after, before)
		}
		if _, err := os.Stat(filepath.Join(c.dir, "a", "raft.db")); err != nil {
			t.Error(err)
		}
	})
}
