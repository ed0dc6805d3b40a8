package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// removedEvery is how often the leader looks for pipelines that its file does not name.
const removedEvery = 10 * time.Second

// removedFrom returns the pipelines that the Raft state holds and this node's file does not name, because
// they were renamed or taken out. Postgres goes on keeping its log for the slot of each.
func removedFrom(managed []managedPipeline, remembered []raftstate.Pipeline) (removed []raftstate.Pipeline) {
	for _, p := range remembered {
		named := slices.ContainsFunc(managed, func(m managedPipeline) bool { return m.name == p.Name })
		if !named && (p.Declared || p.Position != "") {
			removed = append(removed, p)
		}
	}
	return removed
}

func removedFault(name string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("pipeline %s is not in the file any more, so nobody reads for it", name),
		Risk: "the disk of its database, if that is a Postgres: it keeps its log for the pipeline's slot",
		Fix:  fmt.Sprintf("kafkasync pipeline drop %s --yes; or put it back into the file", name),
	}
}

// showRemoved returns removed pipelines as the status shows them.
func showRemoved(removed []raftstate.Pipeline) (shown []api.Pipeline) {
	for _, p := range removed {
		shown = append(shown, api.Pipeline{
			Name: p.Name, State: string(pipeline.Stopped), Holder: p.Holder, Epoch: p.Epoch, Position: string(p.Position),
			LagBytes: -1, LagSeconds: -1, Trouble: api.TroubleOf(removedFault(p.Name)), Tables: tables(p.Covered), Removed: true,
		})
	}
	return shown
}

// warnOfRemoved logs each removed pipeline once, while this node leads.
func (n *Node) warnOfRemoved(ctx context.Context) {
	tick := time.NewTicker(removedEvery)
	defer tick.Stop()
	said := map[string]bool{}
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		state := n.raft.Status()
		if !leading(state) {
			continue
		}
		for _, p := range removedFrom(n.pipelines, state.Pipelines) {
			if !said[p.Name] {
				said[p.Name] = true
				n.log.WarnContext(ctx, "the cluster remembers a pipeline that the file does not name", "pipeline", p.Name, "err", removedFault(p.Name))
			}
		}
	}
}

// dropRemoved is drop for a pipeline that the file does not name. The Raft state does not hold the address of
// its server, so the slot is looked for on the servers of the file.
func (op *operator) dropRemoved(ctx context.Context, o api.Drop, p raftstate.Pipeline) (api.Result, error) {
	for _, c := range p.Covered {
		if err := op.checkOtherNodes(ctx, api.Forget{Pipeline: p.Name, Table: c.Table}); err != nil {
			return api.Result{}, err
		}
	}
	heir := op.heirOf(p)
	if o.DryRun {
		removed := "Its slot and its publication will be removed if a pipeline of the file reads the same server " +
			"(a publication that another program may read stays)."
		if heir != "" {
			removed = fmt.Sprintf("Its slot and its publication stay, because pipeline %s reads the slot.", heir)
		}
		return api.Result{Text: fmt.Sprintf("Pipeline %s, which stands at %s and is not in the file any more, will be forgotten by the cluster. %s "+
			"Topics and consumers stay as they are.", p.Name, positionText(p.Position), removed)}, nil
	}
	if err := op.requireLeading(); err != nil {
		return api.Result{}, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, orderLimit, errLate)
	defer cancel()
	result := api.Result{Done: true}
	err := op.hold(ctx, p.Name, func(ctx context.Context, l *raftstate.Lease) error {
		if heir != "" {
			result.Text = fmt.Sprintf("Pipeline %s was dropped. Its slot and its publication stay, because pipeline %s reads the slot.", p.Name, heir)
			return op.dropState(ctx, p.Name, l, &result)
		}
		here, left, err := op.dismantle(ctx, p.Name, l)
		if err != nil {
			return fmt.Errorf("removing what pipeline %s made on its server: %w", p.Name, err)
		}
		result.Left = left
		result.Text = fmt.Sprintf("Pipeline %s was dropped.", p.Name)
		if !here && len(left) > 0 {
			result.Text += " Its slot was not found on the servers of the file: if its server still exists, it keeps its log for that slot until it is dropped there."
		}
		return op.dropState(ctx, p.Name, l, &result)
	})
	if errors.Is(err, raftstate.ErrHeld) {
		return api.Result{}, refuse(http.StatusConflict, errBusy.Error(), "", "try again in a moment")
	}
	return result, err
}

// heirOf returns the pipeline of the file that reads the slot of a removed one, "" if there is none.
func (op *operator) heirOf(p raftstate.Pipeline) string {
	for _, m := range op.pipelines {
		if m.source.HasSlotOf(p.Name, p.Position, op.state(m.name).Position) {
			return m.name
		}
	}
	return ""
}

// dismantle removes the slot and the publication of a removed pipeline, if they are on one of the servers of
// the file. Otherwise here is false, and left are the statements that remove them.
func (op *operator) dismantle(ctx context.Context, name string, l *raftstate.Lease) (here bool, left []string, err error) {
	var errs []error
	for _, m := range op.pipelines {
		if here, left, err = m.source.DismantleRemoved(ctx, name, l.Position(), l.Covered()); here {
			return true, left, err
		}
		errs = append(errs, err) // the slot may be on the server that failed
	}
	return false, remainsOf(name, l.Position()), errors.Join(errs...)
}

// withReplacementGaps returns a run that also records gaps if the pipeline takes the place of a removed one.
// The removed pipeline published the changes of a table up to its last position, and the new one publishes
// them from its first. The gap between the two is stored before that first position, so that no crash in
// between hides it.
func withReplacementGaps(name string, managed func() []managedPipeline, status func() raftstate.Status, run func(context.Context, pipeline.Lease) error,
) func(context.Context, pipeline.Lease) error {
	return func(ctx context.Context, lease pipeline.Lease) error {
		state := status().Pipelines
		begun := slices.ContainsFunc(state, func(p raftstate.Pipeline) bool { return p.Name == name && slices.ContainsFunc(p.Gaps, lacksChanges) })
		removed := removedFrom(managed(), state)
		if lease.Position() != "" || begun || len(removed) == 0 {
			return run(ctx, lease)
		}
		return run(ctx, &replacementLease{Lease: lease, removed: removed})
	}
}

// replacementLease is the lease of a pipeline that has no position yet and may take the place of a removed
// one.
type replacementLease struct {
	pipeline.Lease

	removed []raftstate.Pipeline
}

func (l *replacementLease) Commit(ctx context.Context, p source.Position) error {
	if l.Position() == "" {
		if gaps := l.missed(p); len(gaps) > 0 {
			if err := l.Cover(ctx, l.Covered(), gaps); err != nil {
				return err
			}
		}
	}
	return l.Lease.Commit(ctx, p)
}

// missed returns the gaps between the last positions of the removed pipelines and the first position of this
// one.
func (l *replacementLease) missed(to source.Position) (gaps []source.Gap) {
	for _, c := range l.Covered() {
		for _, p := range l.removed {
			if p.Position != "" && p.Position != to && slices.Contains(tables(p.Covered), c.Table) {
				gaps = append(gaps, source.Gap{
					Table: c.Table, From: p.Position, To: to, Cause: fmt.Sprintf("pipeline %s, which published it, was renamed or taken out of the file", p.Name),
				})
			}
		}
	}
	return gaps
}

// dropped remembers that an operator has dropped a pipeline that this node's file still has. Otherwise this node would begin it anew as
// soon as it leads: with a slot that nobody expects, and for which the server keeps its log. A node that starts knows of no drop.
type dropped struct{ marked atomic.Bool }

// remembered is what the cluster remembers of a pipeline. *raftstate.Lease implements it.
type remembered interface {
	Position() source.Position
	Declared() bool
}

// refusal returns why a pipeline must not run under its lease; nil if it may. The cluster remembers something of it if the drop has failed, or if
// another node was started since and has begun it anew. Then it runs here, too.
func (d *dropped) refusal(pipeline string, r remembered) error {
	if !d.marked.Load() {
		return nil
	}
	if r.Position() != "" || r.Declared() {
		d.marked.Store(false)
		return nil
	}
	return droppedFault(pipeline)
}

func droppedFault(pipeline string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("pipeline %s was dropped", pipeline),
		Fix: "take it out of the file of every node; or start every node again, and it begins anew at the present",
	}
}

// markDropped notes that a pipeline is being dropped, and reports whether this node's file has it.
func (op *operator) markDropped(pipeline string) bool {
	for i := range op.pipelines {
		if op.pipelines[i].name == pipeline {
			op.pipelines[i].supervisor.dropped.marked.Store(true)
			return true
		}
	}
	return false
}

// dropState makes the cluster forget a pipeline. All nodes are told before, so that none begins it anew, also if this one ends in between.
// The result names those that could not be told.
func (op *operator) dropState(ctx context.Context, pipeline string, l *raftstate.Lease, result *api.Result) error {
	op.markDropped(pipeline)
	var silent []string
	for id, r := range survey[bool](ctx, op.peers, others(op.peers.Status()), askDropped, pipeline) {
		if r.err != nil {
			silent = append(silent, id)
		}
	}
	if len(silent) > 0 {
		slices.Sort(silent)
		result.Text += fmt.Sprintf(" A node that could not be told (%s) begins it anew as soon as it leads, unless it is out of that node's file by then.", joined(silent))
	}
	return l.Drop(ctx)
}
