package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/internal/typo"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// lookupDepth is how many generations of lookups a wait follows. Touches chain, and under load some lookup is always running.
const lookupDepth = 5

// waits is the state of the waits for one store. Leader.mu guards all but turn.
type waits struct {
	turn    chan struct{} // held by the wait that runs; those behind it share the next one
	covered time.Time     // everything committed before this time can be searched
	step    string        // what the running wait is waiting for
	catchUp int64         // see record.Answer.CatchUp
}

// Wait returns once everything that was committed before the call can be searched in a store.
func (s *Leader) Wait(ctx context.Context, o api.WaitStore) (api.Result, error) {
	called := time.Now()
	timeout, err := o.Timeout()
	if err := cmp.Or(err, cluster.RequireLeading(s.records)); err != nil {
		return api.Result{}, err
	}
	if all := s.records.Stores(); all[o.Store] == "" && !s.inFile(o.Store) && s.records.Ready() == nil {
		fix := typo.Fix(o.Store, slices.Sorted(maps.Keys(all)), "'kafkasync store list' shows the stores")
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+o.Store, "", fix)
	}
	h, _ := s.of(o.Store, nil)
	w := &waiter{Leader: s, name: o.Store, state: &h.waits}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	switch err := w.share(limited, called); {
	case err == nil:
		return w.result(), nil
	case limited.Err() != nil && ctx.Err() == nil:
		return api.Result{}, w.timedOut(timeout)
	default:
		return api.Result{}, err
	}
}

// waiter is one call of Wait.
type waiter struct {
	*Leader

	name  string
	state *waits
}

// share runs the steps, unless another wait has started them after the call and has completed them.
func (w *waiter) share(ctx context.Context, called time.Time) error {
	select {
	case w.state.turn <- struct{}{}:
		defer func() { <-w.state.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	w.mu.Lock()
	covered := w.state.covered.After(called)
	w.mu.Unlock()
	for !covered {
		began := time.Now()
		served, err := w.served(ctx)
		if err == nil {
			err = w.catchUp(ctx, served)
		}
		if err != nil && !errors.Is(err, errReplaced) {
			return err
		}
		if covered = err == nil; covered {
			w.mu.Lock()
			w.state.covered = began
			w.mu.Unlock()
		}
	}
	return nil
}

var errReplaced = errors.New("a reindex has replaced the store's documents")

// until polls done. step says what for, in case of a timeout.
func (w *waiter) until(ctx context.Context, step string, done func() (bool, error)) error {
	w.mu.Lock()
	w.state.step = step
	w.mu.Unlock()
	return wait.Until(ctx, func() (bool, error) {
		if err := cluster.RequireLeading(w.records); err != nil {
			return false, err
		}
		return done()
	})
}

// served waits for a complete fill of the query that the processes have.
func (w *waiter) served(ctx context.Context) (served *record.Fill, err error) {
	err = w.until(ctx, "the initial load or reindex to complete", func() (bool, error) {
		known, err := recordOf(w.records.Stores()[w.name])
		_, living := w.of(w.name, nil)
		if hold := w.holdOf(w.name, &known); hold != nil {
			return false, w.needsOperator(hold.What, hold.Fix)
		}
		served = known.Served
		if err != nil || w.records.Ready() != nil || !complete(served) || len(living) == 0 {
			return false, err
		}
		return !differ(living) && living[0].Definition.Hash == served.Definition.Hash, nil
	})
	return served, err
}

func complete(f *record.Fill) bool {
	return f != nil && f.Stage == record.Sent && !f.Lost() && !f.Resending
}

func (w *waiter) needsOperator(what, fix string) error {
	return api.Refuse(api.Conflict, "store "+w.name+" cannot catch up automatically: "+what, "", fix)
}

// catchUp follows the commits from the database to the target's searches.
func (w *waiter) catchUp(ctx context.Context, served *record.Fill) error {
	m, err := w.pipelines.Require(w.records, served.Definition.Pipeline)
	if err != nil {
		return err
	}
	if err := w.published(ctx, m); err != nil {
		return err
	}
	if err := w.lookedUp(ctx, m, served.Definition.Table); err != nil {
		return err
	}
	for {
		before, err := w.swept(ctx, served)
		if err != nil {
			return err
		}
		if err := w.handled(ctx, served); err != nil {
			return err
		}
		// The consumers may have read a sweep meanwhile, whose deletes need another refresh.
		if after, err := w.stillServed(served); err != nil || after.Sweep == before.Sweep {
			return err
		}
	}
}

// swept waits for the sweep that the consumers have read, and returns the state of the fill then.
func (w *waiter) swept(ctx context.Context, served *record.Fill) (f *record.Fill, err error) {
	err = w.until(ctx, "the purge of stale documents (sweep) after a backfill", func() (bool, error) {
		f, err = w.stillServed(served)
		return err == nil && (f.Sweep == f.Swept || f.Passes.HoldsSweep() && f.Definition.InPlace), err
	})
	return f, err
}

// handled waits until the messages that Kafka has now can be searched. Only the processes reach the target.
func (w *waiter) handled(ctx context.Context, served *record.Fill) error {
	w.mu.Lock()
	token := max(time.Now().UnixNano(), w.state.catchUp+1)
	w.state.catchUp = token
	w.mu.Unlock()
	w.announce(w.name)
	return w.until(ctx, "the 'kafkasync stores' processes to apply the pending Kafka messages", func() (bool, error) {
		_, err := w.stillServed(served)
		_, living := w.of(w.name, nil)
		return slices.ContainsFunc(living, func(r record.Report) bool { return r.CaughtUp == token }), err
	})
}

// stillServed returns the present state of a fill, or errReplaced.
func (w *waiter) stillServed(served *record.Fill) (*record.Fill, error) {
	known, err := recordOf(w.records.Stores()[w.name])
	if f := known.Served; err == nil && (!complete(f) || f.Name != served.Name) {
		err = errReplaced
	}
	return known.Served, err
}

// published waits until the pipeline's checkpoint is behind the present end of the database's log.
func (w *waiter) published(ctx context.Context, m *supervisor.Pipeline) error {
	marker, ok := m.Source.(source.Bookmarker)
	if !ok {
		return fmt.Errorf("waiting for pipeline %s: %w", m.Name, errors.ErrUnsupported)
	}
	var passed func(source.Position) bool
	return w.until(ctx, "pipeline "+m.Name+" to publish the latest changes", func() (_ bool, err error) {
		switch state := m.Status.Snapshot(time.Now()).State; state {
		case pipeline.Paused, pipeline.Stopped:
			return false, w.needsOperator(fmt.Sprintf("pipeline %s is %s", m.Name, state), "kafkasync status")
		case pipeline.Streaming:
		default:
			return false, nil
		}
		checkpoint := cluster.StateOf(w.records, m.Name).Position
		if passed == nil {
			if passed, err = marker.Bookmark(ctx, checkpoint); err != nil {
				return false, fmt.Errorf("querying the current WAL or binlog position: %w", err)
			}
		}
		m.Hurry()
		return passed(checkpoint), nil
	})
}

// lookedUp waits for the lookups of touched rows, and for the backfills that close the table's gaps.
func (w *waiter) lookedUp(ctx context.Context, m *supervisor.Pipeline, table string) error {
	open := func(b backfill.Backfill) bool {
		return b.Why == backfill.Touched && (b.State == backfill.Running || b.State == backfill.Paused)
	}
	for range lookupDepth {
		listed := slices.DeleteFunc(slices.Clone(m.Backfills.View().Backfills), func(b backfill.Backfill) bool { return !open(b) })
		if len(listed) == 0 {
			break
		}
		err := w.until(ctx, "the query that finds the rows affected by changes to related tables", func() (bool, error) {
			return !slices.ContainsFunc(m.Backfills.View().Backfills, func(b backfill.Backfill) bool {
				return open(b) && slices.ContainsFunc(listed, func(l backfill.Backfill) bool { return l.ID == b.ID })
			}), nil
		})
		if err != nil {
			return err
		}
	}
	return w.until(ctx, "the backfill that resends the missed changes of "+table, func() (bool, error) {
		closed := true
		for _, g := range m.Backfills.View().Gaps {
			switch {
			case g.Table != table || g.Cause == source.Existing: // the fill has sent the existing rows
			case !m.Backfills.Mode.Closes(g):
				return false, w.needsOperator(table+" has an open gap (missed changes)", "kafkasync backfill start "+m.Name+" --table "+table)
			default:
				closed = false
			}
		}
		return closed, nil
	})
}

// result names what a complete wait does not cover.
func (w *waiter) result() api.Result {
	result := api.Result{Done: true, Text: "Store " + w.name + " has applied all changes that were committed before this command."}
	known, err := recordOf(w.records.Stores()[w.name])
	f := known.Served
	if err != nil || f == nil {
		return result
	}
	if len(f.Refused) > 0 {
		ids := make([]string, len(f.Refused))
		for i, r := range f.Refused {
			ids[i] = r.ID
		}
		result.Except = append(result.Except, fmt.Sprintf("rejected documents, such as %q", ids[:min(len(ids), 10)]))
	}
	if r := api.ReconciliationOf(&f.Passes, time.Now()); r != nil && (r.Regular != "" || r.Pending != "") {
		result.Except = append(result.Except, "changes that are left to a later reconciliation pass: "+cmp.Or(r.Pending, r.Regular))
	}
	for _, except := range result.Except {
		result.Text += "\nNot included: " + except
	}
	return result
}

func (w *waiter) timedOut(timeout time.Duration) error {
	known, err := recordOf(w.records.Stores()[w.name])
	shown := api.Store{Name: w.name}
	w.show(&shown, &known, err)
	w.mu.Lock()
	fault := kafkasync.Fault{What: fmt.Sprintf("after %s, store %s is still waiting for %s", timeout, w.name, w.state.step), Fix: "kafkasync status"}
	w.mu.Unlock()
	if shown.Fault != nil {
		fault.What, fault.Fix = fault.What+": "+shown.Fault.What, cmp.Or(shown.Fault.Fix, fault.Fix)
	}
	return &api.Refusal{Code: api.TimedOut, Fault: fault}
}
