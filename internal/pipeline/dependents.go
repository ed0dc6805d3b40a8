package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

// ErrRestart ends a run whose tables or columns have to change. It is no failure: the next run can begin at once.
var ErrRestart = errors.New("the tables or columns that the stores read have changed")

// Dependents follows the changes that the documents of stores depend on. *dependency.Tracker implements it.
type Dependents interface {
	// Prepare tells the router what to capture, before the source is opened.
	Prepare(ctx context.Context, run Capture) error
	// Gaps requests passes for the gaps of dependencies before they are stored, and returns those that still have to be stored.
	Gaps(ctx context.Context, before []source.Coverage, gaps []source.Gap) ([]source.Gap, error)
	// Begin is called once the source is open, before the first call of Append.
	Begin(ctx context.Context)
	// Append appends the messages that follow from a change alone, and queues the lookups and passes that it needs.
	Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) []kafkasync.Message
	// Alter queues the passes that the DDL of a batch needs. It is called before Append.
	Alter(tables []source.Alteration)
	// Run works off the queue until ctx ends, or returns ErrRestart.
	Run(ctx context.Context, out Sender) error
	// Queued returns a mark for all that Append and Alter have queued so far, and Done whether that is published or stored.
	Queued() uint64
	Done(mark uint64) bool
}

// Sender numbers and publishes messages beside the log.
type Sender interface {
	Send(ctx context.Context, messages []kafkasync.Message) error
}

// Capture is the stored state from which a run learns what to capture for stores.
type Capture interface {
	Checkpoint
	Covered() []source.Coverage
	// Captured returns the tables that only stores have needed, and KeepCaptured replaces them. Without that memory, a table that a
	// query has lost would look like one whose rule was deleted by mistake.
	Captured() []string
	KeepCaptured(ctx context.Context, tables []string) error
}

// capturedMark begins the stored text of a table that only stores have needed. It stands among those of Topics.
const capturedMark = "+ "

func isCaptured(text string) bool { return strings.HasPrefix(text, capturedMark) }

// WithoutAcknowledged returns the stored texts of Topics without what Kafka has acknowledged.
func WithoutAcknowledged(texts []string) []string {
	return slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return !isCaptured(text) })
}

// Captured implements Capture.
func (l *runLease) Captured() []string { return CapturedIn(l.Topics()) }

// CapturedIn returns the tables that only stores have needed, given the stored texts of Topics.
func CapturedIn(texts []string) (tables []string) {
	for _, text := range texts {
		if table, is := strings.CutPrefix(text, capturedMark); is {
			tables = append(tables, table)
		}
	}
	return tables
}

// KeepCaptured implements Capture.
func (l *runLease) KeepCaptured(ctx context.Context, tables []string) error {
	if slices.Equal(tables, l.Captured()) {
		return nil
	}
	texts := slices.DeleteFunc(slices.Clone(l.Topics()), isCaptured)
	for _, table := range tables {
		texts = append(texts, capturedMark+table)
	}
	if err := l.KeepTopics(ctx, texts); err != nil {
		return fmt.Errorf("saving the list of tables that are captured for stores: %w", err)
	}
	return nil
}

// noDependents is the Dependents of a pipeline without stores.
type noDependents struct{}

func (noDependents) Prepare(context.Context, Capture) error { return nil }
func (noDependents) Alter([]source.Alteration)              {}
func (noDependents) Begin(context.Context)                  {}
func (noDependents) Run(context.Context, Sender) error      { return nil }
func (noDependents) Queued() uint64                         { return 0 }
func (noDependents) Done(uint64) bool                       { return true }

func (noDependents) Gaps(_ context.Context, _ []source.Coverage, gaps []source.Gap) ([]source.Gap, error) {
	return gaps, nil
}

func (noDependents) Append(dst []kafkasync.Message, _ *route.Buffer, _ *source.Change) []kafkasync.Message {
	return dst
}
