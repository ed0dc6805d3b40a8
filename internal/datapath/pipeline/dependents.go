package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// ErrRestart ends a run because the set of captured tables or columns must change. It is not a
// failure, and the next run can start at once.
var ErrRestart = errors.New("the tables or columns that the stores read have changed")

// Dependents maps row changes to the affected documents of stores (search indexes or caches that
// mirror a SQL query). *dependency.Tracker implements it.
type Dependents interface {
	// Prepare tells the router what to capture, before the source is opened.
	Prepare(ctx context.Context, run StoreCaptureState) error
	// Gaps is called before gaps (missed changes) are stored. It requests reconciliation passes for
	// the gaps in tables that stores depend on, and returns the gaps that still need to be stored.
	Gaps(ctx context.Context, before []source.Coverage, gaps []source.Gap) ([]source.Gap, error)
	// BeginTracking is called once the source is open, before the first call of Append.
	BeginTracking(ctx context.Context)
	// Append appends the messages that can be derived from the change without a query, and queues
	// the remaining work: queries for the affected documents, and reconciliation passes.
	Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) []kafkasync.Message
	// HandleDDL queues the reconciliation passes that the DDL of a batch needs. It is called before
	// Append.
	HandleDDL(tables []source.Alteration)
	// Run processes the queue until ctx is canceled, or returns ErrRestart.
	Run(ctx context.Context, out Sender) error
	// LastQueuedID returns an ID that covers everything Append and HandleDDL have queued so far.
	// Done reports whether all work up to such an ID has been published or stored.
	LastQueuedID() uint64
	Done(mark uint64) bool
}

// Sender assigns sequence numbers to messages and publishes them outside the change stream.
type Sender interface {
	Send(ctx context.Context, messages []kafkasync.Message) error
}

// StoreCaptureState is the state in Raft that tells a pipeline run which tables were captured for
// stores (search indexes or caches).
type StoreCaptureState interface {
	Checkpoint
	CapturedTables() []source.Coverage
	// CapturedForStores returns the tables that were captured only for stores, and
	// SaveCapturedForStores replaces that list. Without the list, a table that a store's query no
	// longer reads would look like a table whose rule was deleted by mistake.
	CapturedForStores() []string
	SaveCapturedForStores(ctx context.Context, tables []string) error
}

// capturedPrefix marks those entries of the pipeline's stored topic state (Lease.Topics) that name
// a table captured only because a store's query reads it.
const capturedPrefix = "+ "

func isCapturedTableEntry(text string) bool { return strings.HasPrefix(text, capturedPrefix) }

// CapturedTableEntries returns only those entries of the pipeline's stored topic state that name
// tables captured for stores. It drops the acknowledged offsets and the tables' topics.
func CapturedTableEntries(entries []string) []string {
	return slices.DeleteFunc(slices.Clone(entries), func(text string) bool { return !isCapturedTableEntry(text) })
}

// CapturedForStores returns the tables that were captured only because a store's query reads them.
func (l *runLease) CapturedForStores() []string { return TablesCapturedForStores(l.Topics()) }

// TablesCapturedForStores returns the tables captured only for stores, given the pipeline's stored
// topic state (Lease.Topics).
func TablesCapturedForStores(entries []string) (tables []string) {
	for _, text := range entries {
		if table, is := strings.CutPrefix(text, capturedPrefix); is {
			tables = append(tables, table)
		}
	}
	return tables
}

// SaveCapturedForStores replaces the list of tables that are captured only for stores' queries.
func (l *runLease) SaveCapturedForStores(ctx context.Context, tables []string) error {
	if slices.Equal(tables, l.CapturedForStores()) {
		return nil
	}
	entries := slices.DeleteFunc(slices.Clone(l.Topics()), isCapturedTableEntry)
	for _, table := range tables {
		entries = append(entries, capturedPrefix+table)
	}
	if err := l.SaveTopicOffsets(ctx, entries); err != nil {
		return fmt.Errorf("saving the list of tables that are captured for stores: %w", err)
	}
	return nil
}

// noopDependencyTracker is the dependency tracker of a pipeline without stores. It does nothing.
type noopDependencyTracker struct{}

func (noopDependencyTracker) Prepare(context.Context, StoreCaptureState) error { return nil }
func (noopDependencyTracker) HandleDDL([]source.Alteration)                    {}
func (noopDependencyTracker) BeginTracking(context.Context)                    {}
func (noopDependencyTracker) Run(context.Context, Sender) error                { return nil }
func (noopDependencyTracker) LastQueuedID() uint64                             { return 0 }
func (noopDependencyTracker) Done(uint64) bool                                 { return true }

func (noopDependencyTracker) Gaps(_ context.Context, _ []source.Coverage, gaps []source.Gap) ([]source.Gap, error) {
	return gaps, nil
}

func (noopDependencyTracker) Append(dst []kafkasync.Message, _ *route.Buffer, _ *source.Change) []kafkasync.Message {
	return dst
}
