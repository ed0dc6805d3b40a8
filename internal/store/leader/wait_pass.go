package leader

import (
	"cmp"
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/dependency"
	"github.com/kafkasync/kafkasync/internal/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// quickPass is the work up to which a wait includes a pass although the caller is not strict.
	quickPass = 5 * time.Second
	// quickRows replaces quickPass for a fill whose work was never measured.
	quickRows = 10_000
	// maxGoals covers the pass that runs, the next one, and the last one for a client that retries.
	maxGoals = 3
)

// goal is a pass that waits need.
type goal struct {
	fill   string
	pass   int
	covers time.Time // the pass applies everything that was committed before this time
}

// hurry returns record.Answer.Hurry. The caller holds Leader.mu.
func (w *waits) hurry(served *record.Fill) int {
	if last := len(w.goals) - 1; last >= 0 && served != nil && w.goals[last].fill == served.Name {
		return w.goals[last].pass
	}
	return 0
}

// reconciled waits for a pass that began after the changes were published, if the store needs one.
func (w *waiter) reconciled(ctx context.Context, m *supervisor.Pipeline) error {
	if w.request.SkipPass || w.served.Definition.Queue {
		return nil
	}
	var id int
	return w.until(ctx, "a reconciliation pass", func(known *record.Record) (_ bool, err error) {
		f := known.Served
		if v := known.Verification; f.Passes.Held() > 0 && v.Runs() && v.Repair && !v.Automatic {
			return false, nil // an operator has confirmed the deletes
		}
		if id = cmp.Or(id, w.earlierGoal()); id == 0 {
			why, always := w.whyPass(f, m)
			if w.skipped = ""; why == "" {
				return true, nil
			}
			if w.request.Strict || w.quick(known) {
				id, err = w.requestPass(ctx, always)
				return false, err
			}
			w.skipped = why
		} else if f.Passes.NextID() <= id {
			return false, nil
		}
		if n := f.Passes.Held(); n > 0 {
			hold := record.NewHold(w.name, "the query no longer returns "+human.Count(int(n), "document"))
			return false, w.needsOperator(hold.What, hold.Fix)
		}
		return true, nil
	})
}

// whyPass returns why messages alone may leave documents stale; "" if they do not. always is set if
// such changes request no pass, so that no pass that has already started will do.
func (w *waiter) whyPass(f *record.Fill, m *supervisor.Pipeline) (why string, always bool) {
	w.mu.Lock()
	traced := w.state.traced
	w.mu.Unlock()
	switch poller, polls := m.Source.(source.CoveragePoller); {
	case f.Passes.Regular != "":
		return f.Passes.Regular, true
	case f.Passes.Held() > 0: // the rows may be back
		return "the delete guard is withholding deletes", true
	case f.Distrusted(time.Now()):
		return "the store has drifted recently", true
	case polls && poller.CoverageReadAt().Before(traced):
		return "a table that the query reads may have been replaced", true
	case f.Trace != nil && dependency.Regular(f.Trace, w.tablesOf(f, m)) != "": // not in the record yet
		return "a table that the query reads is not captured", true
	}
	return f.Passes.Pending(), false
}

// quick reports whether a pass takes so little that a caller who is not strict waits for it.
func (w *waiter) quick(known *record.Record) bool {
	r, f := w.reportInCharge(known), known.Served
	if r == nil || !r.Verifiable || r.Analyzed == nil {
		return false
	}
	work := f.LoadWork
	if last := f.Passes.Last; last != nil {
		work = cmp.Or(last.Work, work)
	}
	return work <= quickPass && (work > 0 || known.Rows <= quickRows)
}

// earlierGoal returns the pass that an earlier attempt or another wait has requested for the call's
// commits; 0 if there is none.
func (w *waiter) earlierGoal() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.state.goals {
		if g.fill == w.served.Name && g.covers.After(w.called) {
			return g.pass
		}
	}
	return 0
}

// requestPass returns the ID of a pass that applies the published changes, and lifts its throttle.
func (w *waiter) requestPass(ctx context.Context, always bool) (id int, err error) {
	var covers time.Time
	err = w.edit(ctx, func(f *record.Fill) {
		w.mu.Lock()
		hurried := w.state.hurry(f)
		covers = w.state.published
		w.mu.Unlock()
		p := &f.Passes
		// A throttled pass may be resting for minutes. A pass that is a backfill cannot be aborted.
		if r := w.reportInCharge(&record.Record{Served: f}); p.Current != nil && p.Current.ID > hurried && r != nil && r.Verifiable {
			p.Abort()
		}
		if always || p.Current == nil && p.Requested == nil {
			f.RequestPass("'kafkasync store wait' needs all changes", source.Commit{})
		}
		if id = p.NextID(); p.Current != nil && p.Requested != nil {
			id++
		}
		// The process must learn of the goal with the request, or it would start a throttled pass.
		w.setGoal(goal{fill: f.Name, pass: id})
	})
	if err != nil {
		return 0, err
	}
	w.setGoal(goal{fill: w.served.Name, pass: id, covers: covers})
	w.announce(w.name)
	return id, nil
}

func (w *waiter) setGoal(g goal) {
	w.mu.Lock()
	defer w.mu.Unlock()
	goals := w.state.goals
	if last := len(goals) - 1; last >= 0 && goals[last].fill == g.fill && goals[last].pass == g.pass {
		if g.covers.After(goals[last].covers) {
			goals[last] = g
		}
		return
	}
	w.state.goals = append(goals[max(0, len(goals)+1-maxGoals):], g)
}
