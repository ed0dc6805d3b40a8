package pipeline

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// Dependents maps row changes to the affected documents of stores (search indexes or caches that
// mirror a SQL query). *dependency.Tracker implements it.
type Dependents interface {
	// SelectTablesToCapture tells the router to capture the tables and columns that the SQL queries
	// of the stores read. It is called before the source is opened.
	SelectTablesToCapture(ctx context.Context, run StoreCaptureState) error
	// HandleMissedChanges schedules a reconciliation of each store whose query reads a table with
	// missed changes. It is called before the missed changes are saved in Raft. It returns those
	// missed changes that also need a backfill. A table that is only used in joins needs none,
	// because the pass repairs the affected documents.
	HandleMissedChanges(ctx context.Context, before []source.Coverage, gaps []source.Gap) ([]source.Gap, error)
	// ReconcileStores schedules a reconciliation of each store that has begun to load.
	ReconcileStores(ctx context.Context, why string) error
	// BeginTracking is called once the source is open, before the first call of
	// AppendDocumentMessages.
	BeginTracking(ctx context.Context)
	// AppendDocumentMessages appends a message for each affected document whose ID can be derived
	// from the changed row. For the other documents it queues background work: a query that finds
	// them, or a full comparison of the store's index with its query.
	AppendDocumentMessages(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) []kafkasync.Message
	// HandleDDL queues a pass for each store that a batch's DDL affects. It is called before
	// AppendDocumentMessages.
	HandleDDL(tables []source.Alteration)
	// Run executes the background work that AppendDocumentMessages and HandleDDL queue. It blocks
	// until ctx is canceled. If the set of tables or columns to capture changes, it returns early
	// with source.ErrRestart.
	Run(ctx context.Context, out Sender) error
	// LastQueuedJobID returns an ID that covers everything AppendDocumentMessages and HandleDDL
	// have queued so far. JobsDoneUpTo reports whether all work up to such an ID has been published
	// or stored.
	LastQueuedJobID() uint64
	JobsDoneUpTo(mark uint64) bool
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
	// QueryOnlyTables returns the tables that were captured only because a store's query reads
	// them. SaveQueryOnlyTables replaces that list.
	//
	// The list explains why a table is no longer selected for capture: either the stores stopped
	// needing the table, or its rule was deleted from the config file by mistake.
	QueryOnlyTables() []string
	SaveQueryOnlyTables(ctx context.Context, tables []string) error
}

// SaveQueryOnlyTables writes to Raft only if the list has changed.
func (l *runLease) SaveQueryOnlyTables(ctx context.Context, tables []string) error {
	if slices.Equal(tables, l.QueryOnlyTables()) {
		return nil
	}
	return l.Lease.SaveQueryOnlyTables(ctx, tables)
}

// noopDependencyTracker is the dependency tracker of a pipeline without stores. It does nothing.
type noopDependencyTracker struct{}

func (noopDependencyTracker) SelectTablesToCapture(context.Context, StoreCaptureState) error {
	return nil
}
func (noopDependencyTracker) HandleDDL([]source.Alteration)     {}
func (noopDependencyTracker) BeginTracking(context.Context)     {}
func (noopDependencyTracker) Run(context.Context, Sender) error { return nil }
func (noopDependencyTracker) LastQueuedJobID() uint64           { return 0 }
func (noopDependencyTracker) JobsDoneUpTo(uint64) bool          { return true }

func (noopDependencyTracker) ReconcileStores(context.Context, string) error { return nil }

func (noopDependencyTracker) HandleMissedChanges(_ context.Context, _ []source.Coverage, gaps []source.Gap) ([]source.Gap, error) {
	return gaps, nil
}

func (noopDependencyTracker) AppendDocumentMessages(dst []kafkasync.Message, _ *route.Buffer, _ *source.Change) []kafkasync.Message {
	return dst
}
