package capture

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/migration"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// pipeline is what all parts of the package know of their pipeline. It never changes.
type pipeline struct {
	publisher           *Publisher
	selector            source.Selector
	dialer              *server.Dialer
	log                 *slog.Logger
	skipUndecodableRows bool
}

// State is what the Tracker of one stream leaves to that of the next. It lasts as long
// as the process.
type State struct {
	pipeline

	// reconnectAt maps the publication membership ID of a new table to the LSN that must be
	// confirmed before the stream reconnects. The reconnect clears a walsender cache that may list
	// the table as unpublished (see invalidateWalsenderCache).
	reconnectAt map[string]pglogrepl.LSN
	// originalNames holds, by OID, the names under which renamed tables were first captured.
	originalNames map[uint32]string
	keys          primaryKeyHistory
	report        captureReport
}

// NewState returns the state of a pipeline that has opened no stream. With
// skipUndecodableRows, a row that cannot be decoded becomes a gap instead of stopping the pipeline.
func NewState(publisher *Publisher, dialer *server.Dialer, log *slog.Logger, skipUndecodableRows bool) *State {
	return &State{
		pipeline:    pipeline{publisher, publisher.selector, dialer, log, skipUndecodableRows},
		reconnectAt: map[string]pglogrepl.LSN{}, originalNames: map[uint32]string{},
	}
}

// NewTracker returns the Tracker for a new stream.
func (s *State) NewTracker(memory source.PipelineState) *Tracker {
	shared := &lockedPipelineState{PipelineState: memory}

	skipped := &SkippedTables{
		pipeline: s.pipeline, memory: shared,
		skipped: map[uint32]bool{}, skippedAtVersion: map[uint32]uint64{},
		lost: undecodableRows{tables: map[string]string{}, readable: map[uint32]bool{}},
	}

	return &Tracker{
		pipeline: s.pipeline, memory: shared, Skipped: skipped, ConfirmedLSN: func() pglogrepl.LSN { return 0 },
		awaitingCapture: map[string]*tableAwaitingCapture{}, problems: map[string]error{}, uncapturable: map[string]bool{},
		Writes: migration.NewWrites(), children: childWatch{publisher: s.publisher, log: s.log},
		keys: &s.keys, report: &s.report, reconnectAt: s.reconnectAt, originalNames: s.originalNames,
	}
}

// Problems returns why tables were not captured at the last catalog poll. The caller must not
// modify the result.
func (s *State) Problems() map[string]error {
	return *cmp.Or(s.report.problems.Load(), new(map[string]error))
}

// LastPollTime returns when the last successful catalog poll began.
func (s *State) LastPollTime() time.Time {
	return *cmp.Or(s.report.polledAt.Load(), &time.Time{})
}

// UnpublishWithoutStream removes the tables whose UPDATE and DELETE fail from the publication, as
// a running Tracker does. It adds what it finds to problems, which Problems then returns.
func (s *State) UnpublishWithoutStream(ctx context.Context, conn *pgx.Conn, problems map[string]error) error {
	inv, err := readTableInventory(ctx, conn, s.publisher.Name)
	if err != nil || inv.publication == nil {
		return err
	}

	ct := s.NewTracker(nil)
	found, err := ct.protectApplication(ctx, conn, &inv, ct.tablesToExamine(&inv))
	if err != nil {
		return err
	}

	// Do not check whether two tables map to the same topic: that is known only while streaming.
	_, uncapturable := s.publisher.filterPublishableTables(inv.publication, found)
	maps.Copy(problems, uncapturable)
	maps.Copy(problems, ct.problems)
	s.report.problems.Store(&problems)
	return nil
}

// captureReport is what a Tracker tells other goroutines and the log.
type captureReport struct {
	problems atomic.Pointer[map[string]error]
	polledAt atomic.Pointer[time.Time]

	mu sync.Mutex
	// logged holds the problem that was last logged for each table. It is kept across restarts of
	// the pipeline, because each retry finds the same problems.
	logged map[string]string
}

// recordIfNew stores text as the problem last logged for a table, and reports whether it differs
// from the previous text.
func (r *captureReport) recordIfNew(table, text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.logged[table] == text {
		return false
	}

	if r.logged == nil {
		r.logged = map[string]string{}
	}
	r.logged[table] = text
	return true
}

// forgetResolved forgets the tables that have no problem any more.
func (r *captureReport) forgetResolved(problems map[string]error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.logged, func(table, _ string) bool { return problems[table] == nil })
}
