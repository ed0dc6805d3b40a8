package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/source"
)

// lookupDepth is how many generations of lookups a wait follows. Touches chain, and under load some
// lookup is always running.
const lookupDepth = 5

// loaded waits for a complete fill of the query that the processes have, and for any reindex.
func (w *waiter) loaded(ctx context.Context) error {
	w.served = nil
	return w.until(ctx, "the initial load or reindex to complete", func(known *record.Record) (bool, error) {
		_, living := w.of(w.name, nil)
		if w.records.Ready() != nil || !complete(known.Served) || known.Next != nil || len(living) == 0 || w.reloading(&living[0]) ||
			differ(living) || living[0].Definition.Hash != known.Served.Definition.Hash {
			return false, nil
		}
		w.served = new(*known.Served)
		return true, nil
	})
}

// reloading reports whether a process may be about to load the config file that the node has just
// accepted. A process on another machine may never be reloaded, so a wait allows it only a moment.
func (w *waiter) reloading(r *record.Report) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return r.Started.Before(w.reloadedAt) && time.Since(w.reloadedAt) < record.SilentAfter
}

// publish returns once each earlier commit has its messages in Kafka, or has requested a pass.
func (w *waiter) publish(ctx context.Context, m *supervisor.Pipeline) error {
	token := w.ask(&w.state.analyze) // the process checks the catalog meanwhile
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.state.analyze = 0
	}()
	if err := w.published(ctx, m); err != nil {
		return err
	}
	if err := w.analyzed(ctx, token); err != nil {
		return err
	}
	return w.lookedUp(ctx, m, w.served.Definition.Table)
}

// ask gives the process in charge a new token, which the process returns when it has done its part.
func (w *waiter) ask(field *int64) int64 {
	w.mu.Lock()
	w.state.token = max(time.Now().UnixNano(), w.state.token+1)
	token := w.state.token
	*field = token
	w.mu.Unlock()
	w.announce(w.name)
	return token
}

// analyzed waits until the record has the query's present dependencies, and DDL has requested its
// pass. No WAL record announces a replaced view.
func (w *waiter) analyzed(ctx context.Context, token int64) error {
	err := w.until(ctx, "the analysis of the store's query", func(known *record.Record) (bool, error) {
		r := w.reportInCharge(known)
		return r != nil && (r.Analyzed == nil || *r.Analyzed == token), nil
	})
	if err != nil {
		return err
	}
	return w.until(ctx, "the pipeline to track the tables that the query reads now", func(known *record.Record) (bool, error) {
		if !known.Served.Unfollowed() {
			return true, nil
		}
		return false, w.edit(ctx, func(*record.Fill) {})
	})
}

// reportInCharge returns nil if no process runs the store.
func (w *waiter) reportInCharge(known *record.Record) *record.Report {
	_, living := w.of(w.name, nil)
	if len(living) == 0 {
		return nil
	}
	process := inCharge(living, known)
	return &living[slices.IndexFunc(living, func(r record.Report) bool { return r.Process == process })]
}

// edit changes the served fill, after bringing its dependencies up to date as a report does.
func (w *waiter) edit(ctx context.Context, edit func(*record.Fill)) error {
	h, _ := w.of(w.name, nil)
	h.changing.Lock()
	defer h.changing.Unlock()
	_, err := w.change(ctx, w.name, func(known *record.Record) {
		w.follow(w.name, known)
		if f := known.Fill(w.served.Name); f != nil {
			edit(f)
		}
	})
	return err
}

// published waits until the pipeline's checkpoint is past the present end of the WAL or binlog.
func (w *waiter) published(ctx context.Context, m *supervisor.Pipeline) error {
	marker, ok := m.Source.(source.Bookmarker)
	if !ok {
		return fmt.Errorf("waiting for pipeline %s: %w", m.Name, errors.ErrUnsupported)
	}
	var passed func(source.Position) bool
	return w.until(ctx, "pipeline "+m.Name+" to publish the latest changes", func(*record.Record) (_ bool, err error) {
		if m.Status.Snapshot(time.Now()).State != pipeline.Streaming {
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
		err := w.until(ctx, "the query that finds the rows affected by changes to related tables", func(*record.Record) (bool, error) {
			return !slices.ContainsFunc(m.Backfills.View().Backfills, func(b backfill.Backfill) bool {
				return open(b) && slices.ContainsFunc(listed, func(l backfill.Backfill) bool { return l.ID == b.ID })
			}), nil
		})
		if err != nil {
			return err
		}
	}
	return w.until(ctx, "the backfill that resends the missed changes of "+table, func(*record.Record) (bool, error) {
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

// makeSearchable waits until searches show the messages that Kafka has now. Only the processes
// reach the target.
func (w *waiter) makeSearchable(ctx context.Context) error {
	for before, after := int64(0), int64(-1); before != after; {
		err := w.until(ctx, "the purge of stale documents (sweep) after a backfill", func(known *record.Record) (bool, error) {
			f := known.Served
			before = f.Sweep
			return f.Sweep == f.Swept || f.Passes.HoldsSweep() && f.Definition.InPlace && !w.request.Strict, nil
		})
		if err != nil {
			return err
		}
		token := w.ask(&w.state.catchUp)
		err = w.until(ctx, "the 'kafkasync stores' processes to apply the pending Kafka messages", func(*record.Record) (bool, error) {
			_, living := w.of(w.name, nil)
			return slices.ContainsFunc(living, func(r record.Report) bool { return r.CaughtUp == token }), nil
		})
		if err != nil {
			return err
		}
		// The consumers may have read a sweep meanwhile, whose deletes need another refresh.
		known, err := recordOf(w.records.Stores()[w.name])
		if err != nil || known.Served == nil {
			return cmp.Or(err, errReplaced)
		}
		after = known.Served.Sweep
	}
	return nil
}
