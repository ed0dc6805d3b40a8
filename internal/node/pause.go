package node

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// pausedRun takes the place of a run while the pipeline is paused: it holds the lease, neither reads nor publishes, and
// checks that the server keeps the log that the next run needs.
type pausedRun struct {
	name   string
	source database
	status *pipeline.Status
	log    *slog.Logger
}

// withPauses returns a run that is a pausedRun while the pipeline is paused. A lease is granted after all that earlier
// leaders have stored is applied, so no node misses a pause. The order that ends the pause interrupts the pausedRun.
func withPauses(r pausedRun, pausedSince func(pipeline string) time.Time, run func(context.Context, pipeline.Lease) error,
) func(context.Context, pipeline.Lease) error {
	return func(ctx context.Context, lease pipeline.Lease) error {
		since := pausedSince(r.name)
		if since.IsZero() {
			return run(ctx, lease)
		}
		return r.run(ctx, lease, since)
	}
}

// run returns the cause of ctx once that has ended, or an error of class Stop once log is gone that is needed.
func (r *pausedRun) run(ctx context.Context, lease pipeline.Lease, since time.Time) error {
	r.status.Rest(lease, time.Now(), pausedFault(r.name, since, ""))
	r.log.InfoContext(ctx, "the pipeline is paused", "since", since, "fix", resumeText(r.name))
	guard := logGuard{source: r.source, log: r.log, fix: resumeText(r.name)}
	return guard.watch(ctx, lease, since, func(kept source.Kept, err error) error {
		risk := kept.Risk()
		switch {
		case kafkasync.ClassOf(err) == kafkasync.Stop:
			return fmt.Errorf("looking at the log of the paused pipeline: %w", err)
		case err != nil:
			risk = "not known, because its database cannot be asked: " + err.Error()
		}
		r.status.SetState(pipeline.Paused, pausedFault(r.name, since, risk))
		return nil
	})
}

func resumeText(name string) string { return "kafkasync pipeline resume " + name }

func pausedFault(name string, since time.Time, risk string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: "paused by an operator since " + since.Format("2006-01-02 15:04:05 MST"), Risk: risk, Fix: resumeText(name),
	}
}

func (op *operator) pause(ctx context.Context, o api.Pause) (api.Result, error) {
	return op.setPaused(ctx, o.Pipeline, true)
}

func (op *operator) resume(ctx context.Context, o api.Resume) (api.Result, error) {
	return op.setPaused(ctx, o.Pipeline, false)
}

// setPaused pauses a pipeline, or ends its pause. The order interrupts the run, and the next run finds the new state. A pipeline
// that has stopped begins a new run as well when it is resumed.
func (op *operator) setPaused(ctx context.Context, name string, pause bool) (api.Result, error) {
	m, err := op.pipeline(name)
	if err != nil {
		return api.Result{}, err
	}
	since, stopped := op.state(name).Paused, m.status.Snapshot(time.Now()).State == pipeline.Stopped
	result := api.Result{Done: true}
	text := "Pipeline %s goes on at %s."
	switch {
	case pause && !since.IsZero():
		result.Text = fmt.Sprintf("Pipeline %s was paused already, at %s.", name, since.Format(time.DateTime+" MST"))
		return result, op.requireLeading()
	case !pause && since.IsZero() && !stopped:
		result.Text = fmt.Sprintf("Pipeline %s is not paused.", name)
		return result, op.requireLeading()
	case pause:
		silent, err := op.pausesObeyed(ctx)
		if err != nil {
			return api.Result{}, err
		}
		text = "Pipeline %s is paused at %s, also after a restart, until '" + resumeText(name) + "'. Nothing is lost as long as the server keeps its log from there on: 'kafkasync status' shows the danger."
		if len(silent) > 0 {
			text += " Node " + joined(silent) + " did not answer: if it is of an earlier release, it must not lead meanwhile, because it would run the pipeline."
		}
		since = time.Now()
	default:
		since = time.Time{}
	}
	err = op.submit(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		result.Text = fmt.Sprintf(text, name, positionText(l.Position()))
		return l.Pause(ctx, since)
	})
	return result, err
}

// pausesObeyed refuses a pause while a node of an earlier release could lead: it would run the pipeline. It returns
// the nodes that do not answer. They are no reason to refuse, since a node may be down for the same maintenance.
func (op *operator) pausesObeyed(ctx context.Context) (silent []string, err error) {
	var older []string
	for id, r := range survey[selfReport](ctx, op.peers, others(op.peers.Status()), askSelf, nil) {
		switch {
		case r.err != nil:
			silent = append(silent, id)
		case r.answer.Level < raftstate.PausesSince:
			older = append(older, id)
		}
	}
	slices.Sort(silent)
	slices.Sort(older)
	if len(older) > 0 {
		return nil, refuse(http.StatusServiceUnavailable, "a release that knows no pauses runs on node "+joined(older), "", "upgrade all nodes to this release")
	}
	return silent, nil
}
