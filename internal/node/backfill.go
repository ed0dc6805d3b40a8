package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/typo"
	"github.com/kafkasync/kafkasync/source"
)

// besideOf returns the function that runs the backfills of a pipeline, beside the reading of its log.
func besideOf(p config.Pipeline, router *route.Router, db source.Readable, store backfill.Store, wake <-chan struct{}, log *slog.Logger) (func(context.Context, *pipeline.Outlet) error, error) {
	runner, err := backfill.New(backfill.Config{
		Pipeline: p.Name, Source: db, Router: router, Store: store, Mode: backfill.Mode(p.Backfill.Mode), Rate: p.Backfill.Rate, Wake: wake, Logger: log,
		Refresh: router.Refresh,
		Again:   func(err error) bool { return errors.Is(err, pipeline.ErrReadAgain) },
	})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, out *pipeline.Outlet) error { return runner.Run(ctx, out) }, nil
}

// backfillsReady refuses to store anything about backfills in Raft until every node can read that.
func backfillsReady(ctx context.Context, m *managedPipeline) error {
	err := m.backfills.Ready(ctx, false)
	var fault *kafkasync.Fault
	if errors.As(err, &fault) {
		return &api.Refusal{Code: http.StatusServiceUnavailable, Fault: *fault}
	}
	return err
}

// startBackfill stores a backfill for each table that the order names. The pipeline's run finds them in the
// Raft state.
func (op *operator) startBackfill(ctx context.Context, o api.StartBackfill) (api.Result, error) {
	if err := op.requireLeading(); err != nil {
		return api.Result{}, err
	}
	m, err := op.pipeline(o.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	if err := backfillsReady(ctx, m); err != nil {
		return api.Result{}, err
	}
	o.Table = fullName(o.Table)
	view := m.backfills.View()
	var names []string
	for _, c := range view.Covered {
		if o.Table == c.Table || route.Covers(o.Table, c.Table) {
			names = append(names, c.Table)
		}
	}
	if len(names) == 0 {
		return api.Result{}, refuse(http.StatusNotFound, fmt.Sprintf("pipeline %s publishes no table %s", m.name, o.Table), "", otherTables(o.Table, view.Covered))
	}
	if o.Rate < 0 {
		return api.Result{}, refuse(http.StatusBadRequest, fmt.Sprintf("a rate of %d rows a second", o.Rate), "", "give a number above 0, or none for that of the pipeline")
	}
	started, err := m.startAll(ctx, names, o)
	if err != nil {
		return api.Result{}, err
	}
	text := fmt.Sprintf("The rows of %s will be published. 'kafkasync backfill list' shows how far that is.", joined(shortened(names)))
	if most := m.backfills.rate; most > 0 && o.Rate > most {
		text += fmt.Sprintf(" It takes no more than %d rows a second: that is backfill_rate of the pipeline.", most)
	}
	return api.Result{Done: true, Text: text, Backfills: started}, nil
}

// startsAtOnce is how many backfills are stored at the same time. Raft commits those that wait together, so thousands take a second or two.
const startsAtOnce = 64

// startAll stores a backfill for each of the tables. It goes on if ctx ends, because a client that has left would else leave a part of them.
func (m *managedPipeline) startAll(ctx context.Context, tables []string, o api.StartBackfill) ([]api.Backfill, error) {
	ctx, cancel := context.WithTimeoutCause(context.WithoutCancel(ctx), orderLimit, errLate)
	defer cancel()
	started, errs := make([]api.Backfill, len(tables)), make([]error, len(tables))
	free := make(chan struct{}, startsAtOnce)
	var storing sync.WaitGroup
	for i, table := range tables {
		free <- struct{}{}
		storing.Go(func() {
			defer func() { <-free }()
			one, err := m.backfills.Save(ctx, backfill.Backfill{Table: table, Where: o.Where, For: o.For, Rate: o.Rate, Why: backfill.Ordered, State: backfill.Running}, nil)
			started[i], errs[i] = backfillOf(m.name, &one), err
		})
	}
	storing.Wait()
	failed := slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	switch {
	case len(failed) == 0:
		return started, nil
	case len(failed) == len(tables):
		return nil, leaderError(failed[0])
	default:
		return nil, fmt.Errorf("%d of %d backfills could not be started; the others run: %w", len(failed), len(tables), failed[0])
	}
}

func shortened(names []string) []string {
	if more := len(names) - mostLacking; more > 0 {
		return append(slices.Clone(names[:mostLacking]), fmt.Sprintf("%d more tables", more))
	}
	return names
}

// otherTables returns the fix for a table that a pipeline does not publish.
func otherTables(table string, covered []source.Coverage) string {
	names := tables(covered)
	if len(names) == 0 {
		return "wait until the pipeline has begun: 'kafkasync status' shows its tables"
	}
	return typo.Fix(table, names, "its tables are "+joined(shortened(names)))
}

// steerBackfill pauses, resumes or cancels a backfill. To cancel one that has failed takes its failure as dealt with.
func (op *operator) steerBackfill(ctx context.Context, o api.SteerBackfill) (api.Result, error) {
	if err := op.requireLeading(); err != nil {
		return api.Result{}, err
	}
	for tries := 0; ; tries++ {
		m, one := op.findBackfill(o.ID)
		if m == nil {
			return api.Result{}, refuse(http.StatusNotFound, fmt.Sprintf("there is no backfill %d", o.ID), "", "'kafkasync backfill list' shows those that there are")
		}
		failed := one.State == backfill.Failed && one.Table != "" // without a table, it is one that only a later release can read
		if one.State != backfill.Running && one.State != backfill.Paused && (!failed || o.Do != "cancel") {
			return api.Result{}, refuse(http.StatusConflict, fmt.Sprintf("backfill %d is %s", o.ID, one.State), "", "start another one: 'kafkasync backfill start'")
		}
		result := api.Result{Done: true, Text: fmt.Sprintf("Backfill %d of %s goes on.", o.ID, one.Table)}
		switch o.Do {
		case "pause":
			one.State = backfill.Paused
			result.Text = fmt.Sprintf("Backfill %d of %s is paused. 'kafkasync backfill resume %d' lets it go on.", o.ID, one.Table, o.ID)
		case "resume":
			one.State = backfill.Running
			one.SetFault(nil)
		case "cancel":
			if failed {
				one.Gaps = nil // the gaps of a canceled backfill are not closed by themselves, and these still should be
			}
			one.State, one.Ended = backfill.Canceled, time.Now()
			one.SetFault(nil) // an error would show it as failed
			result.Text = fmt.Sprintf("Backfill %d of %s has ended. Gaps that it was to close stay open.", o.ID, one.Table)
			if failed {
				result.Text = fmt.Sprintf("The failure of backfill %d of %s is not reported any more. Nothing is sent, and no gap is closed.", o.ID, one.Table)
			}
			if one.Why == backfill.Refresh {
				result.Text = fmt.Sprintf("This refresh of %s has ended. The next one begins at its time, unless you take refresh: out of the rule.", one.Table)
			}
		default:
			return api.Result{}, refuse(http.StatusBadRequest, fmt.Sprintf("a backfill cannot be told to %q", o.Do), "", "say pause, resume or cancel")
		}
		stored, err := m.backfills.Save(ctx, one, nil)
		if errors.Is(err, backfill.ErrChanged) && tries < 10 { // the backfill stores its progress once a second
			continue
		}
		result.Backfills = []api.Backfill{backfillOf(m.name, &stored)}
		return result, leaderError(err)
	}
}

func (op *operator) findBackfill(id uint64) (*managedPipeline, backfill.Backfill) {
	for i := range op.pipelines {
		for _, one := range op.pipelines[i].backfills.View().Backfills {
			if one.ID == id {
				return &op.pipelines[i], one
			}
		}
	}
	return nil, backfill.Backfill{}
}

// closeGap deletes the gaps of a table that an operator has dealt with. Gaps that have not ended stay.
func (op *operator) closeGap(ctx context.Context, o api.CloseGap) (api.Result, error) {
	m, err := op.pipeline(o.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	o.Table = fullName(o.Table)
	var closed []source.Gap
	var shown []api.Gap
	for _, g := range m.backfills.View().Gaps {
		if g.Table == o.Table && g.To != "" {
			closed, shown = append(closed, g), append(shown, gapOf(m.name, g, m.backfills.mode))
		}
	}
	if len(closed) == 0 {
		return api.Result{}, refuse(http.StatusNotFound, fmt.Sprintf("%s of pipeline %s has no gap that has ended", o.Table, m.name), "", "'kafkasync status' shows the gaps")
	}
	if o.DryRun {
		return api.Result{Gaps: shown, Text: fmt.Sprintf("The gaps of %s will be taken as dealt with. Their record is deleted, and no backfill will close them. "+
			"To send the rows again instead: kafkasync backfill start %s --table %s", o.Table, m.name, o.Table)}, nil
	}
	if err := op.requireLeading(); err != nil {
		return api.Result{}, err
	}
	if err := backfillsReady(ctx, m); err != nil {
		return api.Result{}, err
	}
	_, err = m.backfills.Save(ctx, backfill.Backfill{}, closed)
	return api.Result{Done: true, Text: fmt.Sprintf("The gaps of %s are closed.", o.Table)}, leaderError(err)
}
