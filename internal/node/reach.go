package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
)

// reachLimit is how long a server may take to answer.
const reachLimit = 2 * time.Second

// serverAnswer is the result of asking a server whether it answers.
type serverAnswer struct {
	api.Trouble      // none: it answers and accepts this node
	Unreachable bool `json:"unreachable,omitempty"` // it does not answer at all
}

// reach says which servers a node reaches now, and which covered tables its file lacks: a node must not lead
// in place of one whose file has them.
type reach struct {
	Kafka     serverAnswer            `json:"kafka"`
	Databases map[string]serverAnswer `json:"databases"` // by pipeline
	Lacks     tablesByPipeline        `json:"lacks,omitempty"`
}

// reach asks all servers of this node's file.
func (r *report) reach(ctx context.Context, covered tablesByPipeline) reach {
	ctx, cancel := context.WithTimeout(ctx, reachLimit)
	defer cancel()
	found := reach{Databases: map[string]serverAnswer{}, Lacks: r.lacking(covered)}
	var mu sync.Mutex
	var group sync.WaitGroup
	group.Go(func() { found.Kafka = outcome(r.kafka(ctx)) })
	for _, m := range r.pipelines {
		group.Go(func() {
			answer := outcome(m.source.Reach(ctx))
			mu.Lock()
			defer mu.Unlock()
			found.Databases[m.name] = answer
		})
	}
	group.Wait()
	return found
}

func outcome(err error) serverAnswer {
	return serverAnswer{api.TroubleOf(err), kafkasync.Unreachable(err)}
}

// database returns the answer of a pipeline's database. It counts as unreachable if the node's file does not
// have the pipeline.
func (r *reach) database(pipeline string) serverAnswer {
	if found, ok := r.Databases[pipeline]; ok {
		return found
	}
	return serverAnswer{api.Trouble{Error: "its file has no pipeline " + pipeline}, true}
}

// unreachable names those of the servers of these pipelines that do not answer.
func (r *reach) unreachable(pipelines []string) (names []string) {
	if r.Kafka.Unreachable {
		names = append(names, "Kafka")
	}
	for _, p := range pipelines {
		if r.database(p).Unreachable {
			names = append(names, databaseOf(p))
		}
	}
	return names
}

func databaseOf(pipeline string) string { return "the database of pipeline " + pipeline }

// objections returns nil if the node with the reach other is the better leader. That node must reach every
// server that this node reaches, so that no pipeline suffers for another, and both servers of a waiting
// pipeline of which this node does not reach one. Otherwise objections names the servers that the other node
// does not reach.
func (r *reach) objections(other *reach, waiting []string) (lacks []string) {
	worse := func(name string, mine, others serverAnswer) {
		if mine.Error == "" && others.Error != "" || !mine.Unreachable && others.Unreachable {
			lacks = append(lacks, name)
		}
	}
	worse("Kafka", r.Kafka, other.Kafka)
	for p, mine := range r.Databases {
		worse(databaseOf(p), mine, other.database(p))
	}
	if len(lacks) > 0 {
		return lacks
	}
	for _, p := range waiting {
		if (r.Kafka.Unreachable || r.database(p).Unreachable) && other.Kafka.Error == "" && other.database(p).Error == "" {
			return nil
		}
	}
	return other.refused(waiting)
}

// refused names those of the servers of these pipelines that do not answer or do not accept the node.
func (r *reach) refused(pipelines []string) (names []string) {
	if r.Kafka.Error != "" {
		names = append(names, "Kafka")
	}
	for _, p := range pipelines {
		if r.database(p).Error != "" {
			names = append(names, databaseOf(p))
		}
	}
	return names
}

const (
	// reachCheckAfter is how long a pipeline must have waited before the leader asks its servers whether they
	// answer. That takes reachLimit if they do not.
	reachCheckAfter = 3 * time.Second
	// reachCheckAgain is how long the leader does not ask again if the servers answer. A node that was made
	// leader because it reached them also leads for at least that long, so that an unstable network does not
	// move leadership back and forth.
	reachCheckAgain = 30 * time.Second
)

// reachState is the state of a handover that concerns servers which do not answer this node.
type reachState struct {
	since  map[string]time.Time      // pipelines that do not stream here, and since when that is known
	next   time.Time                 // when to ask again
	chosen atomic.Pointer[time.Time] // when this node was made leader because it reached them

	loggedObstacle string // why no node can take over for its reach, as it was logged last
}

// checkReach hands leadership over if a pipeline waits because servers do not answer this node, to a node
// that they answer. It reports whether servers do not answer. The new leader does not hand it back for the
// same reason as long as it reaches the servers.
func (h *handover) checkReach(ctx context.Context, state raftstate.Status) bool {
	waiting := h.waiting()
	if len(waiting) == 0 {
		h.report.unreached.Store(nil)
		h.reachState.loggedObstacle = ""
		return false
	}
	if time.Now().Before(h.reachState.next) {
		return false
	}
	covered := coveredBy(state.Pipelines)
	mine := h.report.reach(ctx, covered)
	missing := mine.unreachable(waiting)
	if len(missing) == 0 {
		h.report.unreached.Store(nil)
		h.reachState.next = time.Now().Add(reachCheckAgain)
		return false
	}
	h.report.unreached.Store(&mine)
	if chosen := h.reachState.chosen.Load(); chosen != nil && time.Since(*chosen) < reachCheckAgain {
		return true
	}
	voters := followers(state)
	replies := surveyFor[reach](ctx, reachLimit+surveyLimit, h.report.peers, voters, askReach, covered)
	if len(h.waiting()) == 0 { // the pipelines may stream again after the survey
		return true
	}
	h.offer(ctx, voters, handoverReason{From: state.ID, Unreached: joined(missing)}, func(id string) string {
		r := replies[id]
		if why := unfit(id, r.err, r.answer.Lacks.without(mine.Lacks)); why != "" {
			return why
		}
		if lacks := mine.objections(&r.answer, waiting); len(lacks) > 0 {
			return fmt.Sprintf("node %s does not reach %s", id, joined(lacks))
		}
		return ""
	})
	return true
}

// waiting returns the pipelines that have not streamed for reachCheckAfter although this node leads, without
// those that have stopped or are paused.
func (h *handover) waiting() (names []string) {
	now, since := time.Now(), map[string]time.Time{}
	for _, p := range h.report.snapshots() {
		if !needsServers(p.State) {
			continue
		}
		first, known := h.reachState.since[p.Name]
		if !known {
			first = now
		}
		since[p.Name] = first
		if now.Sub(first) >= reachCheckAfter {
			names = append(names, p.Name)
		}
	}
	h.reachState.since = since
	return names
}

// needsServers reports whether a pipeline in this state may be held up by servers that do not answer.
func needsServers(s pipeline.State) bool { return s == pipeline.Starting || s == pipeline.Waiting }

// reset forgets all that matters only while this node leads.
func (h *handover) reset() {
	h.askAgain, h.loggedObstacle = time.Time{}, ""
	h.reachState.since, h.reachState.next, h.reachState.loggedObstacle = nil, time.Time{}, ""
	h.report.unreached.Store(nil)
}

// unreachedFault says which servers of a pipeline do not answer this node; nil if it does not lead, or if that is not why the pipeline waits.
func (r *report) unreachedFault(state raftstate.Status, s pipeline.Snapshot) error {
	found := r.unreached.Load()
	if found == nil || !leading(state) || !needsServers(s.State) {
		return nil
	}
	var whats, fixes []string
	for _, server := range []serverAnswer{found.Kafka, found.database(s.Name)} {
		if fault := server.Known(); server.Unreachable {
			whats, fixes = append(whats, fault.What), append(fixes, fault.Fix)
		}
	}
	if len(whats) == 0 {
		return nil
	}
	fault := &kafkasync.Fault{What: strings.Join(whats, "; and "), Fix: strings.Join(slices.DeleteFunc(fixes, func(fix string) bool { return fix == "" }), "; and ")}
	if len(state.Nodes) > 1 {
		fault.What = fmt.Sprintf("node %s: %s", state.ID, fault.What)
	}
	return fault
}
