package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/typo"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// operator carries out the orders of a person, or forwards them to the leader. It refuses an order before it
// interrupts the pipeline, wherever that can be decided so early.
type operator struct {
	peers      peers
	membership membership
	pipelines  []managedPipeline
	hold       func(ctx context.Context, pipeline string, fn func(context.Context, *raftstate.Lease) error) error
	stores     *stores
	delays     *delays
	log        *slog.Logger
}

// Operate is described at web.Operator.
func (op *operator) Operate(ctx context.Context, o api.Order) (api.Result, error) {
	switch o.(type) {
	case api.Members, api.Transfer: // raftstate forwards these to the leader
	default:
		switch s := op.peers.Status(); {
		case leading(s):
		case s.Leader == "": // what this node knows of the pipelines may be old, and so would be the reason of another refusal
			return api.Result{}, op.requireLeading()
		default:
			if err := op.checkReleases(ctx, o); err != nil {
				return api.Result{}, err
			}
			return op.forward(ctx, o)
		}
	}
	return op.carryOut(ctx, o)
}

// checkReleases refuses a pause, or an order about backfills, while a node of an earlier release may lead: it would not
// know the order, and could not explain that.
func (op *operator) checkReleases(ctx context.Context, o api.Order) error {
	var pipeline string
	switch o := o.(type) {
	case api.StartBackfill:
		pipeline = o.Pipeline
	case api.CloseGap:
		pipeline = o.Pipeline
	case api.Pause:
		_, err := op.pausesObeyed(ctx)
		return err
	default:
		return nil
	}
	m, err := op.pipeline(pipeline)
	if err != nil {
		return nil //nolint:nilerr // the leader's file may have the pipeline although this node's has not
	}
	return backfillsReady(ctx, m)
}

// carryOut carries an order out on this node, and logs the outcome.
func (op *operator) carryOut(ctx context.Context, o api.Order) (api.Result, error) {
	var result api.Result
	kind, err := kindOfOrder(o)
	if err == nil {
		result, err = kind.carryOut(op, ctx, o)
	}
	if _, report := o.(api.ReportStore); report { // each process sends one a second, and logs its errors itself
		return result, err
	}
	switch {
	case err != nil:
		op.log.InfoContext(ctx, "an operator's order was not carried out", "order", o.Command(), "err", err)
	case result.Done:
		op.log.InfoContext(ctx, "an operator's order was carried out", "order", o.Command(), "result", result.Text)
	}
	return result, err
}

// pipeline finds a pipeline of this node by its name.
func (op *operator) pipeline(name string) (*managedPipeline, error) {
	var names []string
	for i := range op.pipelines {
		if op.pipelines[i].name == name {
			return &op.pipelines[i], nil
		}
		names = append(names, op.pipelines[i].name)
	}
	fix := typo.Fix(name, names, "the pipelines of this node's file are: "+strings.Join(names, ", "))
	if op.state(name).Name != "" {
		return nil, refuse(http.StatusNotFound, fmt.Sprintf("pipeline %s is not in this node's file any more", name), "",
			"put it back into the file and start the node, so that its server can be reached; or, if it is not wanted any more: kafkasync pipeline drop "+name)
	}
	return nil, refuse(http.StatusNotFound, "there is no pipeline "+name, "", fix)
}

// state returns the Raft state of a pipeline, with the name "" if there is none.
func (op *operator) state(name string) raftstate.Pipeline {
	for _, p := range op.peers.Status().Pipelines {
		if p.Name == name {
			return p
		}
	}
	return raftstate.Pipeline{}
}

// submit interrupts a pipeline, calls do under its lease, and returns the outcome.
func (op *operator) submit(ctx context.Context, m *managedPipeline, do func(context.Context, *raftstate.Lease) error) error {
	if err := op.requireLeading(); err != nil {
		return err
	}
	err := m.supervisor.orders.submit(ctx, do)
	switch {
	case errors.Is(err, errBusy):
		return refuse(http.StatusConflict, errBusy.Error(), "", "try again in a moment")
	case errors.Is(err, raftstate.ErrStopped):
		return refuse(http.StatusServiceUnavailable, "this node is stopping", "", "try again once it runs")
	}
	return err
}

// requireLeading refuses an order if this node does not lead.
func (op *operator) requireLeading() error {
	s := op.peers.Status()
	if leading(s) {
		return nil
	}
	fix := "try again once a leader is known"
	if s.Leader != "" {
		fix = "ask node " + s.Leader
	}
	return refuse(http.StatusServiceUnavailable, fmt.Sprintf("node %s does not lead the cluster", s.ID), "", fix)
}

// newGaps lists the gaps of a pipeline that an order has made, which are not among those before, and those
// that have not ended.
func (op *operator) newGaps(name string, before []source.Gap) []api.Gap {
	var gaps []api.Gap
	for _, g := range op.state(name).Gaps {
		if g.To == "" || !slices.Contains(before, g) {
			gaps = append(gaps, gapOf(name, g, modeOf(op.pipelines, name)))
		}
	}
	return gaps
}

func refuse(code int, what, risk, fix string) error {
	return &api.Refusal{Code: code, Fault: kafkasync.Fault{Class: kafkasync.Stop, What: what, Risk: risk, Fix: fix}}
}

// positionText returns a position for a sentence.
func positionText(p source.Position) string {
	if p == "" {
		return "no position yet"
	}
	return string(p)
}

// afterText returns the beginning of a range for a sentence that then names its end; "" without a position.
func afterText(p source.Position) string {
	if p == "" {
		return ""
	}
	return " after " + string(p) + " and"
}
