package leader

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// explainCall is the 'store explain' command that a store process is asked to serve. storeState.mu
// guards it.
type explainCall struct {
	request  record.LeaderRequest // has no ID if there is none
	response *record.ExplainResponse
}

// takeExplanation moves a response out of a report, so that the leader keeps no row data.
func (s *storeState) takeExplanation(r *record.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if c := &s.explain; r.Explained != nil && c.request.ID != 0 && r.Explained.Request == c.request.ID {
		c.response = r.Explained
	}
	r.Explained = nil
}

func (s *storeState) explainRequest() record.LeaderRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.explain.request
}

// Explain compares one document with the store's query. A store process does the work, because the
// leader never contacts a target.
func (l *Leader) Explain(ctx context.Context, o api.ExplainDocument) (api.Result, error) {
	if err := cmp.Or(o.Validate(), cluster.RequireLeader(l.records)); err != nil {
		return api.Result{}, err
	}

	known, err := l.stores.Record(o.Store)
	switch {
	case err != nil:
		return api.Result{}, err
	case known.NewestGeneration() == nil && !l.stores.InConfig(o.Store):
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+o.Store, "",
			"'kafkasync store list' shows the stores; for a store that is only in the config file, add --preview")
	case o.Repair && known.IsPaused():
		return api.Result{}, api.Refuse(api.Conflict, "store "+o.Store+" is paused, so it writes nothing", "", api.ResumeStoreCommand(o.Store))
	}

	live := l.stores.Live(o.Store)
	if len(live) == 0 && l.stores.HeardFromAll() {
		return api.Result{}, api.Refuse(api.Conflict, "no process is running store "+o.Store, "",
			"run 'kafkasync stores'; or, to see only the query's document: kafkasync store explain "+o.Store+" ID --preview")
	}

	response := l.askToExplain(ctx, o)
	switch {
	case response == nil:
		timedOut := api.Refuse(api.TimedOut, "no process of store "+o.Store+" has responded", "", "kafkasync status")
		return api.Result{}, cmp.Or(cluster.RequireLeader(l.records), timedOut)
	case response.Fault != nil:
		return api.Result{}, &api.Refusal{Code: api.Conflict, Fault: *response.Fault}
	}

	found := &response.Explanation
	shown := l.Reporter.DescribeWithTables(o.Store, &known)
	refineReason(found, &shown)
	return api.Result{Done: true, Text: found.Summary(), Explanation: found}, nil
}

// askToExplain passes one request at a time to the process in charge. It returns nil on a timeout,
// or once this node is no longer the leader: the process then reports to another node.
func (l *Leader) askToExplain(ctx context.Context, o api.ExplainDocument) (response *record.ExplainResponse) {
	ctx, cancel := context.WithTimeout(ctx, api.MaxWait)
	defer cancel()

	h := l.states.Of(o.Store)
	request := &record.ExplainRequest{ID: o.ID, Repair: o.Repair}
	_ = wait.Until(ctx, func() (bool, error) { // after an error, response is nil
		if err := cluster.RequireLeader(l.records); err != nil {
			return false, err
		}

		h.mu.Lock()
		defer h.mu.Unlock()
		if h.explain.request.Explain == nil {
			l.stores.Wake(o.Store) // the report that follows waits for h.mu
			h.explain.request = record.LeaderRequest{Kind: record.ToExplain, ID: l.stores.Revision(o.Store), Explain: request}
		}
		if h.explain.request.Explain == request {
			response = h.explain.response
		}
		return response != nil, nil
	})

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.explain.request.Explain == request {
		h.explain = explainCall{}
	}
	return response
}

// refineReason looks in the store's status for the cause of a difference that the store process
// could not explain.
func refineReason(found *record.Explanation, s *api.Store) {
	backlog := found.Reason == record.ReasonBacklog
	if !backlog && found.Reason != record.ReasonDrift {
		return
	}

	deferred := slices.IndexFunc(s.Tables, func(t api.StoreTable) bool { return t.Deferred != nil })
	passes := cmp.Or(s.Reconciliation, &api.Reconciliation{})
	switch {
	case s.PausedSince != nil:
		found.Reason = record.ReasonPaused
	case backlog && s.Fault != nil:
		found.Detail = s.Fault.What
	case s.Loading != nil:
		found.Reason = record.ReasonLoading
	case passes.HeldDeletes > 0 && found.Query == nil:
		found.Reason = record.ReasonPass
		found.Detail = record.PassForHold.Reason()
	case deferred >= 0:
		found.Reason = record.ReasonDeferred
		found.Detail = "rows of " + s.Tables[deferred].Name + " are waiting"
	case backlog:
	case passes.Pending != "" || passes.Regular != "":
		found.Reason = record.ReasonPass
		found.Detail = cmp.Or(passes.Pending, passes.Regular)
	case s.MoreRejected:
		found.Reason = record.ReasonRejected
		found.Detail = fmt.Sprintf("this is presumed, because the store lists only %d of its rejected documents", record.MaxListedRejections)
	}
}
