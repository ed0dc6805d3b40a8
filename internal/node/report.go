package node

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// report knows the state of this node, and asks the other nodes for that of the cluster.
type report struct {
	peers       peers
	ready       func() error
	address     string            // HTTP address of this node
	listed      map[string]string // HTTP address of each node in the file, by ID
	peersListed []raftstate.Peer  // Raft address of each node in the file
	pipelines   []managedPipeline
	delays      *delays
	kafka       func(context.Context) error // returns nil if Kafka can be reached
	history     *history
	consumers   *consumers
	stores      *stores
	unreached   atomic.Pointer[reach] // which servers this node reaches; nil unless it leads and a pipeline waits for one that does not answer
}

// Ready returns nil when the quorum is reachable and this node has caught up with it.
func (r *report) Ready() error { return r.ready() }

// History is described at web.Reporter.
func (r *report) History() map[string][]api.Minute { return r.history.lastHour() }

// snapshots returns the state of each pipeline, in the order of r.pipelines. The lag is not known unless this node leads: one that lost
// leadership between two runs would report what it measured until then, as if the pipeline had stood still since.
func (r *report) snapshots() []pipeline.Snapshot {
	now, leads := time.Now(), r.leads()
	all := make([]pipeline.Snapshot, len(r.pipelines))
	for i, m := range r.pipelines {
		all[i] = m.status.Snapshot(now)
		if !leads {
			all[i].LagBytes, all[i].LagSeconds = -1, -1
		}
	}
	return all
}

func (r *report) leads() bool { return leading(r.peers.Status()) }

// leading reports whether s is the status of the leader.
func leading(s raftstate.Status) bool { return s.Leader != "" && s.Leader == s.ID }

// self returns the state of this node for the other nodes.
func (r *report) self() selfReport {
	s := r.peers.Status()
	return selfReport{
		Address: r.address, Role: s.Role, Applied: s.Applied, Committed: s.Committed,
		Delays: r.delays.status(), Lacks: r.lacking(coveredBy(s.Pipelines)), Level: raftstate.Level,
	}
}

// local returns the status as this node knows it without asking others: the Raft state as far as it has
// applied it, and the state of its own runs.
func (r *report) local(state raftstate.Status) api.Status {
	status := api.Status{Cluster: api.Cluster{ID: state.ClusterID, Leader: state.Leader}}
	remembered := make(map[string]raftstate.Pipeline)
	for _, p := range state.Pipelines {
		remembered[p.Name] = p
	}
	r.addBackfills(&status, state)
	for i, s := range r.snapshots() {
		p := remembered[s.Name]
		s.Err = cmp.Or(r.unreachedFault(state, s), s.Err)
		state := s.State
		if state == pipeline.Paused {
			state = pipeline.Waiting // see web.Pipeline.PausedSince
		}
		shown := api.Pipeline{
			Name: s.Name, State: string(state), PausedSince: timeOrNil(p.Paused), Holder: p.Holder, Epoch: p.Epoch,
			Position: string(p.Position), LagBytes: s.LagBytes, LagSeconds: s.LagSeconds,
			Trouble: api.TroubleOf(s.Err), Tables: tables(p.Covered), Uncovered: uncovered(r.pipelines[i].source),
		}
		if t := s.Transaction; t.Rows >= api.LargeTransaction && s.LagBytes != 0 {
			shown.Transaction = &api.Transaction{Rows: t.Rows, Committed: t.Committed.UTC()}
		}
		shown.Topics, shown.TouchesOnly = destinations(r.pipelines[i].router, shown.Tables)
		shown.RefusedSchemas = r.pipelines[i].schemas.refusals()
		shown.MessagesPerSecond, shown.CatchUpSeconds = r.history.speed(s.Name)
		status.Pipelines = append(status.Pipelines, shown)
	}
	status.Consumers = r.consumers.status()
	status.ConsumersKnown = status.Consumers != nil
	status.Pipelines = append(status.Pipelines, showRemoved(removedFrom(r.pipelines, state.Pipelines))...)
	return status
}

func timeOrNil(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.Truncate(time.Millisecond))
}

// storeFigures returns the stores for the metrics; none unless this node leads.
func (r *report) storeFigures() []api.Store {
	state := r.peers.Status()
	if !leading(state) {
		return nil
	}
	status := r.local(state)
	r.stores.addTo(&status)
	return status.Stores
}

// measured returns the delays as the metrics show them.
func (r *report) measured() []api.Delayed { return r.delays.metrics() }

// lacksChanges reports whether a gap lacks changes. The rows from before a first start lack none.
func lacksChanges(g source.Gap) bool { return g.Cause != source.Existing }

// figures returns, by pipeline, the metrics that do not come from its runs.
func (r *report) figures() map[string]api.Figures {
	all := make(map[string]api.Figures)
	state := r.peers.Status()
	for _, m := range r.pipelines {
		// A node that does not lead any more has only an old value.
		if leading(state) {
			all[m.name] = api.Figures{RetainedBytes: m.source.RetainedBytes()}
		}
	}
	for _, p := range state.Pipelines {
		f := all[p.Name]
		for _, g := range p.Gaps {
			if lacksChanges(g) {
				f.GapsOpen++
			}
		}
		f.Backfills = countBackfills(r.backfillsOf(p))
		f.Paused = !p.Paused.IsZero()
		all[p.Name] = f
	}
	for _, p := range removedFrom(r.pipelines, state.Pipelines) {
		f := all[p.Name]
		f.Removed = true
		all[p.Name] = f
	}
	return all
}
