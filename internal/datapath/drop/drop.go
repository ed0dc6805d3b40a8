// Package drop removes the rows of dropped tables from consumers, by a truncate. A sweep cannot do
// that, because consumers would fail to load from the missing table.
//
// A source only marks a table's entry in the list of captured tables (see source.Drop). All further
// state is in that entry too, so it lasts through restarts and failovers, and ends when a table
// takes the name again. The package guarantees:
//   - A truncate waits until the name has stayed vacant for Wait, which spares restores and swaps.
//   - If the drop may be an accident, or the truncate may reach other rows, an operator decides.
//   - Every row of a later table of that name has a higher sequence number than the truncate.
//   - The rebuild of a consumer repeats a truncate that was sent, while the name stays vacant.
package drop

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// Wait is how long a dropped table's name must stay vacant.
	Wait = time.Hour

	pollInterval = 5 * time.Second
	// maxPerPoll keeps the time between the look at a name and its truncate short.
	maxPerPoll = 100
)

// Config holds the parts of a Truncater. All must be set.
type Config struct {
	Router *route.Router
	Source source.NameChecker
	// Gaps returns the open gaps of the tables that are not dropped.
	Gaps func() []source.Gap
	// OtherPipelines returns the topics of all other pipelines.
	OtherPipelines func() []route.PipelineTopics
	// Backfills holds the truncates that rebuilds ask for.
	Backfills backfill.Repository
	Logger    *slog.Logger
}

// Truncater sends the truncates of one pipeline's dropped tables. It implements pipeline.Drops.
type Truncater struct{ cfg Config }

// New returns a Truncater; it starts nothing.
func New(cfg Config) *Truncater { return &Truncater{cfg: cfg} }

// Run sends the truncates that are due, until ctx ends.
func (t *Truncater) Run(ctx context.Context, run *pipeline.DropRun) error {
	var failed wait.ErrorDeduper
	for wait.For(ctx, pollInterval) {
		err := errors.Join(t.poll(ctx, run), t.repeatForRebuilds(ctx, run), run.CloseProducer())
		if failed.IsNewError(err) && ctx.Err() == nil {
			t.cfg.Logger.WarnContext(ctx, "the truncate of a dropped table could not be sent; retrying", "err", err)
		}
	}
	return context.Cause(ctx)
}

// replacements maps entries of the list of captured tables to their new values.
type replacements = map[source.Coverage]source.Coverage

func (t *Truncater) poll(ctx context.Context, run *pipeline.DropRun) error {
	covered := run.CapturedTables()
	awaiting := slicesx.Filter(covered, source.Coverage.AwaitsTruncate)
	if len(awaiting) == 0 {
		return nil
	}

	guard := t.newGuard(covered)
	changed := replacements{}
	var due []source.Coverage
	for _, c := range awaiting {
		d := c.Drop()
		switch state := guard.stateOf(c); {
		case state != d.State:
			changed[c] = c.WithDropState(state)
		case state != source.DropApproved && (state != source.DropDue || time.Since(d.At) < Wait):
		case len(due) < maxPerPoll && run.HasPublishedUpTo(d.At.Add(time.Second)): // At is rounded down
			due = append(due, c)
		}
	}

	err := t.truncate(ctx, run, due, "", changed)
	return errors.Join(err, run.ReplaceEntries(ctx, changed))
}

// truncate sends the truncates of the tables whose names are still vacant, and adds the outcomes to
// changed. They are for one consumer group, or for all if group is "".
func (t *Truncater) truncate(
	ctx context.Context, run *pipeline.DropRun, due []source.Coverage, group string, changed replacements,
) error {
	if len(due) == 0 {
		return nil
	}

	topics := slicesx.Map(due, func(c source.Coverage) string {
		topic, _ := t.cfg.Router.TopicOf(c.Table) // the guard has settled a table without one
		return topic.Name
	})
	existing, err := run.ExistingTopics(ctx, slicesx.SortedSet(topics))
	if refused := sink.RefusedTopics(err); refused != nil { // those truncates wait, but no others
		others := slicesx.Filter(due, func(c source.Coverage) bool { return refused[topics[slices.Index(due, c)]] == nil })
		return errors.Join(err, t.truncate(ctx, run, others, group, changed))
	}
	if err != nil {
		return err
	}

	writers, err := run.FindOtherWriters(ctx, source.TablesOf(due))
	if err != nil {
		return err
	}

	// Take the numbers before looking at the names. The rows of a table that is created after the
	// look then get higher numbers, so consumers keep them.
	first, err := run.ReserveSequenceNumbers(ctx, int64(len(due)))
	if err != nil {
		return err
	}
	used, err := t.cfg.Source.NamesInUse(ctx, source.TablesOf(due))
	if err != nil {
		return err
	}

	hasTopic := slicesx.Set(existing)
	isUsed := slicesx.Set(used)
	var errs []error
	for i, c := range due {
		d := c.Drop()
		if !hasTopic[topics[i]] || isUsed[c.Table] {
			changed[c] = c.WithDropState(source.DropSettled)
			continue
		}

		if held, isHeld := holdForWriters(d.State, writers[c.Table]); isHeld {
			changed[c] = c.WithDropState(held)
			continue
		}

		switch err := t.publish(ctx, run, c, group, first+int64(i)); {
		case err == nil:
			changed[c] = c.WithDropState(source.DropSent)
		case errors.Is(err, route.ErrNeverPublished):
			changed[c] = c.WithDropState(source.DropSettled)
		case errors.As(err, new(*sink.RefusedError)):
			changed[c] = c.WithDropState(source.DropCompacted)
		case kafkasync.ClassOf(err) == kafkasync.Retry:
			return err
		default:
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (t *Truncater) publish(ctx context.Context, run *pipeline.DropRun, c source.Coverage, group string, seq int64) error {
	m, err := t.cfg.Router.TruncateOfDroppedTable(c.Table, c.Drop().PrimaryKey)
	if err != nil {
		return err
	}

	m.Seq = seq
	m.For = group
	if err := run.Publish(ctx, m); err != nil {
		return fmt.Errorf("truncating the dropped table %s: %w", c.Table, err)
	}

	if group == "" { // a rebuild can have a thousand
		t.cfg.Logger.InfoContext(ctx, "the consumers of a dropped table have got a truncate", "table", c.Table, "topic", m.Topic)
	}
	return nil
}
