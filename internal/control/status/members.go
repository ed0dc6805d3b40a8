package status

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/raftstate"
)

const (
	// stuckAfter outlasts the 10 s for which Raft may pause before it retries a follower.
	stuckAfter = 15 * time.Second
	// A node is in a crash loop after this many runs in a row, none of which has reached steadyAfter.
	// An operator who corrects a config file needs fewer.
	crashLoopRuns = 5
	steadyAfter   = time.Minute
)

// memberWatch follows the nodes from one of the leader's polls to the next, to find those that
// answer but cannot work. The zero value is ready to use.
type memberWatch struct {
	mu      sync.Mutex
	term    uint64
	byID    map[string]*memberHistory
	working map[string]bool // replaced, never modified
}

// memberHistory is what a node's answers have shown. A poll without an answer changes nothing.
type memberHistory struct {
	started   time.Time // of its last run
	shortRuns int       // in a row, including the last one

	applied    uint64    // the highest index so far; a restart sets the node's own back
	stuckSince time.Time // when it was first behind without progress; zero if it is not
}

// observe takes a poll of the leader, and returns why each node that has answered cannot work.
func (w *memberWatch) observe(state raftstate.Status, replies map[string]cluster.Reply[cluster.SelfReport], now time.Time) map[string]*kafkasync.Fault {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.byID == nil || w.term != state.Term { // this node has missed the polls in between
		w.term = state.Term
		w.byID = map[string]*memberHistory{}
	}

	faults := map[string]*kafkasync.Fault{}
	w.working = map[string]bool{}
	for _, m := range state.Nodes {
		reply, asked := replies[m.ID]
		if asked && reply.Err == nil {
			faults[m.ID] = w.historyOf(m.ID).observe(&reply.Answer, state.Committed, now)
		}
		w.working[m.ID] = asked && reply.Err == nil && faults[m.ID] == nil
	}

	maps.DeleteFunc(w.byID, func(id string, _ *memberHistory) bool {
		_, isMember := w.working[id]
		return !isMember
	})
	return faults
}

func (w *memberWatch) historyOf(id string) *memberHistory {
	if w.byID[id] == nil {
		w.byID[id] = &memberHistory{}
	}
	return w.byID[id]
}

func (h *memberHistory) observe(self *cluster.SelfReport, committed uint64, now time.Time) *kafkasync.Fault {
	switch {
	case self.Uptime >= steadyAfter:
		h.shortRuns = 0
	case !self.Started.Equal(h.started):
		h.shortRuns++
	}
	h.started = self.Started

	switch {
	case self.Applied > h.applied, self.Applied >= committed:
		h.applied = max(h.applied, self.Applied)
		h.stuckSince = time.Time{}
	case h.stuckSince.IsZero():
		h.stuckSince = now
	}

	const risk = "the node could not take over, and another node's failure may stop the cluster"
	switch {
	case self.Unfit != nil:
		return self.Unfit
	case h.shortRuns >= crashLoopRuns:
		return &kafkasync.Fault{
			Kind: faultkind.NodeRestarts,
			What: fmt.Sprintf("it keeps restarting: none of its last %d runs has lasted a minute", crashLoopRuns),
			Risk: risk,
			Fix:  "see the end of each run in the node's log; if it gives no cause, check whether the node is killed for its memory or by a probe",
		}
	case !h.stuckSince.IsZero() && now.Sub(h.stuckSince) >= stuckAfter:
		return &kafkasync.Fault{
			Kind: faultkind.NodeStuck,
			What: "it answers, but has stopped following the Raft log",
			Risk: risk,
			Fix:  "check the node's log and its disk; a restart is safe",
		}
	}
	return nil
}

// WorkingMembers returns, for each node, whether it has answered the last ClusterStatus and could
// work. The journal of events asks for that status every few seconds, so a scrape does not wait for
// a node that hangs. The caller must not modify the result.
func (c *Collector) WorkingMembers() map[string]bool {
	c.members.mu.Lock()
	defer c.members.mu.Unlock()
	return c.members.working
}

// OwnFault returns why this node's machine keeps it from working, or nil.
func (c *Collector) OwnFault() *kafkasync.Fault {
	if c.CheckMachine == nil {
		return nil
	}
	return c.CheckMachine()
}
