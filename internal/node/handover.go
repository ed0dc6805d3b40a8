package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/status"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

const (
	handoverEvery = 500 * time.Millisecond
	// handoverAgain is how long a node waits after it has tried to hand over, or has found no node to hand
	// over to, before it asks the others again.
	handoverAgain   = 5 * time.Second
	transferTimeout = 10 * time.Second
	// unreachedTransferTimeout is shorter: there is no use in waiting for messages in flight to servers that do
	// not answer.
	unreachedTransferTimeout = 3 * time.Second
)

// handoverReason says why another node is to lead. The leader sends it to that node.
type handoverReason struct {
	From      string         `json:"from"`
	Lacks     cluster.Tables `json:"lacks"`               // covered tables that the file of From does not mention
	Unreached string         `json:"unreached,omitempty"` // servers that do not answer From
}

// logText returns the parts of a log message about the reason: the fault of this node, the advantage of the
// other one, and the attributes.
func (r handoverReason) logText() (wrong, right string, about []any) {
	if r.Unreached != "" {
		return "the database or Kafka is unreachable from this node", "a node that can connect", []any{"unreached", r.Unreached}
	}
	return "this node's config file omits tables that the cluster captures", "a node whose config file is complete", []any{"lacks", r.Lacks.String()}
}

// handover hands leadership to a node whose file mentions more of the covered tables, if the file of this node
// does not mention all. The new leader does not hand it back for the same reason: its file lacks fewer, and only
// the rules of the leader add to the covered tables. Tables that no file mentions, such as those of a pipeline that
// was removed and not dropped, are no reason. The other reason to hand over is in reach.go.
type handover struct {
	report   *status.Collector
	transfer func(ctx context.Context, to string) error
	log      *slog.Logger

	askAgain       time.Time // when to ask the other nodes again which covered tables their files lack
	loggedObstacle string    // why no node can take over for its file, as it was logged last
	reachState     reachState
}

// run checks again and again, until ctx ends, whether to hand over.
func (h *handover) run(ctx context.Context) {
	for pause := handoverEvery; wait.For(ctx, wait.Aligned(pause)); {
		pause = handoverEvery
		if h.check(ctx) {
			pause = handoverAgain
		}
	}
}

// check hands leadership over if there is a reason to. It reports whether it has done that, or servers do not
// answer this node.
func (h *handover) check(ctx context.Context) bool {
	state := h.report.Peers.Status()
	if !cluster.Leading(state) {
		h.reset()
		return false
	}
	return h.checkCoverage(ctx, state) || h.checkReach(ctx, state)
}

// checkCoverage hands over if this node's file does not mention a covered table, and another one mentions more. It
// reports whether it has.
func (h *handover) checkCoverage(ctx context.Context, state raftstate.Status) bool {
	covered, lacks := cluster.CoveredBy(state.Pipelines), cluster.Tables{}
	if !h.report.Streams(state) {
		lacks = h.report.Pipelines.Lacking(covered)
	}
	if len(lacks) == 0 {
		h.loggedObstacle = ""
		return false
	}
	if time.Now().Before(h.askAgain) {
		return false
	}
	h.askAgain = time.Now().Add(handoverAgain)
	voters := followers(state)
	replies := cluster.Poll[cluster.Tables](ctx, h.report.Peers, voters, cluster.AskLacks, covered)
	return h.offer(ctx, voters, handoverReason{From: state.ID, Lacks: lacks}, func(id string) string {
		theirs := replies[id].Answer
		if len(theirs.Without(lacks)) == 0 && len(lacks.Without(theirs)) > 0 {
			theirs = nil // what it lacks, this node lacks as well
		}
		return unfit(id, replies[id].Err, theirs)
	})
}

// followers returns the IDs of the nodes that may lead instead of this one.
func followers(state raftstate.Status) (ids []string) {
	for _, m := range state.Nodes {
		if m.Role == "follower" {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// unfit returns why a node cannot lead; "" if it can. lacks are the covered tables that speak against it, because
// its file lacks them, and err is the error of asking it for them.
func unfit(id string, err error, lacks cluster.Tables) string {
	switch {
	case err != nil:
		return fmt.Sprintf("node %s does not respond", id)
	case len(lacks) > 0:
		return fmt.Sprintf("the config file of node %s omits %s", id, lacks)
	}
	return ""
}

// offer hands leadership to the first voter that unfit has no objection to and that accepts it, and reports whether
// there is one. If there is none, it logs the objections, and again only when they change.
func (h *handover) offer(ctx context.Context, voters []string, why handoverReason, unfit func(id string) string) bool {
	logged := &h.loggedObstacle
	if why.Unreached != "" {
		logged = &h.reachState.loggedObstacle
	}
	wrong, right, about := why.logText()
	var objections []string
	for _, id := range voters {
		objection := unfit(id)
		if objection == "" {
			h.log.WarnContext(ctx, wrong+": transferring leadership to "+right, append(about, "to", id)...) //nolint:sloglint // one of two constant texts
			err := h.handOver(ctx, id, why)
			if err == nil {
				*logged = ""
				return true
			}
			objection = fmt.Sprintf("the leadership transfer to node %s failed: %v", id, err)
		}
		objections = append(objections, objection)
	}
	if text := strings.Join(objections, "; "); text != *logged && ctx.Err() == nil {
		h.log.WarnContext(ctx, wrong+", and no other node can take over as leader", append(about, "reason", text)...) //nolint:sloglint // one of two constant texts
		*logged = text
	}
	return false
}

func (h *handover) handOver(ctx context.Context, to string, why handoverReason) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	if _, err := cluster.Ask[bool](ctx, cluster.To(h.report.Peers, to), cluster.AskLead, why); err != nil {
		return err
	}
	timeout := transferTimeout
	if why.Unreached != "" {
		timeout = unreachedTransferTimeout
	}
	limited, end := context.WithTimeout(ctx, timeout)
	defer end()
	err := h.transfer(limited, to)
	if errors.Is(err, context.DeadlineExceeded) && h.awaitAnother(ctx) {
		return nil
	}
	return err
}

// awaitAnother waits until this node does not lead any more, and reports whether that happened before ctx
// ended. A transfer that has timed out may still happen: raftstate hands over then without waiting any longer
// for runs that have not ended.
func (h *handover) awaitAnother(ctx context.Context) bool {
	tick := time.NewTicker(cluster.LeaderPollInterval)
	defer tick.Stop()
	for cluster.Leading(h.report.Peers.Status()) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// announced notes that another node is about to make this one the leader, and why.
func (h *handover) announced(ctx context.Context, why handoverReason) {
	if now := time.Now(); why.Unreached != "" {
		h.reachState.chosen.Store(&now)
		h.log.InfoContext(ctx, "this node takes over leadership from a node that cannot reach the database or Kafka",
			"instead_of", why.From, "unreached", why.Unreached)
		return
	}
	h.log.InfoContext(ctx, "this node takes over leadership from a node whose config file omits captured tables", "instead_of", why.From, "lacks", why.Lacks.String())
}
