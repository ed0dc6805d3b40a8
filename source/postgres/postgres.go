// Package postgres is the change data capture source for Postgres. It reads the WAL through logical
// replication, with the pgoutput plugin and protocol version 2.
//
// A position is always the end of a transaction, or the end of a WAL range without changes for this
// pipeline. The stream sends feedback at least every 10 seconds, even inside a huge transaction,
// and the reported flush LSN never passes the last confirmed position. Memory does not grow with
// the size of a transaction: a large transaction is streamed while in progress, and is spooled to a
// file beyond 16 MiB.
//
// The package never creates, alters or writes a table, and never drops a usable slot. It publishes
// no table whose UPDATE and DELETE would then fail for the application, and removes a table from
// the publication when they do fail. Values of unknown types are passed on in the server's text
// format.
//
// Start reading at stream.go, which decodes the WAL with package pgoutput. first_start.go creates
// the publication and the slot, open.go starts the stream, continuity.go decides where it resumes,
// and timeline.go recovers from a loss of WAL. coverage*.go decide which tables are captured, and
// coverage_skipped.go which rows are skipped. monitor.go monitors the server, failover.go the other
// servers, and read*.go read rows for backfills. check*.go implement kafkasync check with the same
// conditions as a run; provider.go adapts their fixes to managed servers.
package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Options holds the settings of a Source that are not in its section of the config file.
type Options struct {
	Pipeline string // its name, for the commands that error messages suggest
	// Application is the application_name of our connections. The server shows at most 63 bytes.
	Application string
	Node        string // id of this node; "" outside of a cluster
	Selector    source.Selector
	Logger      *slog.Logger
	// TempDir is an existing directory for temporary files, which are gone when the process exits.
	// If empty, the system's default is used.
	TempDir string
	Slots   []string // slot names of all pipelines in the config file
	// Skips makes the stream skip unreadable rows and record them as missed, so that a backfill
	// resends the table. Otherwise the stream ends with a Fault of class Stop.
	Skips bool
}

// Source streams the changes of one Postgres database through one replication slot.
type Source struct {
	cfg         Config
	pipeline    string
	application string
	node        string
	selector    source.Selector
	log         *slog.Logger
	conn        *pgx.ConnConfig
	blocked     func(error) // see NotifyBlocked
	// reconnectAt maps the publication membership ID of a new table to the LSN that must be
	// confirmed before the stream reconnects. The reconnect clears a walsender cache that may list
	// the table as unpublished (see invalidateWalsenderCache). Only the captureTracker uses it.
	reconnectAt map[string]pglogrepl.LSN
	// originalNames holds, by OID, the names under which renamed tables were first captured. Only
	// the captureTracker of the running stream uses it.
	originalNames map[uint32]string
	published     atomic.Pointer[[]string]
	retained      atomic.Int64
	// atRisk is whether the slot or the server's disk was in danger at the last slot check.
	atRisk              atomic.Bool
	slots               []string // see Options
	tempDir             string
	skipUndecodableRows bool                         // see Options
	textOnly            atomic.Bool                  // see plugin.go
	streamingOffUntil   atomic.Uint64                // see plugin.go
	streamServer        atomic.Pointer[identity]     // of the last stream; nil: none was opened
	lastWalsender       atomic.Pointer[walsender]    // of the last stream; nil: none was opened
	addressProblem      atomic.Pointer[error]        // see redial.Watch
	rewrites            atomic.Pointer[rewriteState] // relfilenodes that the last stream saw
	// slotExistedAtLastDrop is whether the slot existed at the last attempt to drop it.
	slotExistedAtLastDrop atomic.Bool
	keys                  primaryKeyHistory
	failover              failoverState
	captureProblems       atomic.Pointer[map[string]error]
	logged                loggedProblems

	catalogPolledAt atomic.Pointer[time.Time]
	horizon         atomic.Pointer[horizonWatch] // of the last stream
}

// Callers find these interfaces by type assertion, so a missing method would go unnoticed.
var _ interface {
	source.Warner
	source.CatchUpChecker
	source.CatalogPoller
	source.HorizonTracker
	source.ServerIdentifier
	source.SessionTracer
	source.Describer
	NotifyBlocked(func(error))
} = (*Source)(nil)

// New validates the settings. It does not connect.
func New(cfg Config, o Options) (*Source, error) {
	if cfg.Slot == "" || cfg.Publication == "" {
		return nil, errors.New("postgres source: slot and publication must be set")
	}
	if o.Selector == nil || o.Logger == nil {
		return nil, errors.New("postgres source: a selector and a logger must be set")
	}
	conn, err := connConfig(cfg, o.Application)
	if err != nil {
		return nil, err
	}
	return &Source{
		cfg: cfg, pipeline: o.Pipeline, application: o.Application, node: o.Node, selector: o.Selector, log: o.Logger, conn: conn, tempDir: o.TempDir, slots: o.Slots, skipUndecodableRows: o.Skips,
		reconnectAt: map[string]pglogrepl.LSN{}, originalNames: map[uint32]string{},
	}, nil
}

// Tables returns the names of the tables whose changes are read, as of the last Open; nil before
// the first one.
func (s *Source) Tables() []string {
	if published := s.published.Load(); published != nil {
		return *published
	}
	return nil
}

// StreamServerID implements source.ServerIdentifier.
func (s *Source) StreamServerID() string {
	if id := s.streamServer.Load(); id != nil {
		return id.started
	}
	return ""
}

// addressProblemByTable returns the warning of watchAddress, if any, for each captured table.
func (s *Source) addressProblemByTable() map[string]error {
	why := map[string]error{}
	if problem := s.addressProblem.Load(); problem != nil && *problem != nil {
		for _, table := range s.Tables() {
			why[table] = *problem
		}
	}
	return why
}

// withPipelineName puts the pipeline's name into the suggested remedy of a Fault. It
// returns err.
func (s *Source) withPipelineName(err error) error {
	return faults.WithPipelineName(err, s.pipeline)
}

// RetainedBytes returns how many bytes of WAL the server keeps for the slot. The value is updated
// every minute, and is 0 before the first update.
func (s *Source) RetainedBytes() int64 { return s.retained.Load() }

// CheckLogRetained checks the slot while the pipeline is paused. It fails with class Stop once the
// slot is lost.
func (s *Source) CheckLogRetained(ctx context.Context, from source.Position, _ time.Time) (source.RetainedLog, error) {
	if from == "" { // there is no slot yet
		return source.RetainedLog{}, nil
	}
	at, err := parseCheckpoint(from)
	if err != nil {
		return source.RetainedLog{}, s.withPipelineName(err)
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout+queryTimeout)
	defer cancel()
	conn, id, err := s.connectForResume(ctx, at)
	if err != nil {
		return source.RetainedLog{}, err
	}
	defer closeConn(ctx, conn)
	slot, err := s.findUsableSlot(ctx, conn, at, "")
	if err != nil {
		return source.RetainedLog{}, s.withPipelineName(err)
	}
	if !id.mayContinue(at) {
		return source.RetainedLog{}, errOtherServer
	}
	keep, err := maxSlotWALKeepSize(ctx, conn)
	if err != nil {
		return source.RetainedLog{}, err
	}
	return source.RetainedLog{
		Bytes: slot.Retained, Danger: string(slotRiskOf(slot, keep)),
		Data: fmt.Sprintf("disk space on the database server, which retains %s of WAL for the pipeline", formatBytes(slot.Retained)),
	}, nil
}

// CaptureProblems returns the configured tables whose changes are not all captured, each with the
// reason. The result is as of the last catalog poll, and is empty if there are no problems.
func (s *Source) CaptureProblems() map[string]error {
	why := s.addressProblemByTable()
	if tables := s.captureProblems.Load(); tables != nil {
		maps.Copy(why, *tables)
	}
	return why
}

// NewCaughtUpCheck implements source.CatchUpChecker. It writes a heartbeat, and the returned
// function reports whether a position is past that heartbeat. The current end of the WAL would not
// do as a target, because the last WAL records may never advance a stream's position.
func (s *Source) NewCaughtUpCheck(ctx context.Context, checkpoint source.Position) (func(source.Position) bool, error) {
	server, err := parseCheckpoint(checkpoint)
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	conn, err := connect(ctx, pinToServer(s.conn, server))
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	defer closeConn(ctx, conn)
	mark, err := emitLogicalMessage(ctx, conn, "")
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	return func(p source.Position) bool {
		at, err := parsePosition(p)
		return err == nil && at.system == server.system && at.lsn > mark
	}, nil
}

// LastCatalogPollTime implements source.CatalogPoller.
func (s *Source) LastCatalogPollTime() time.Time {
	return *cmp.Or(s.catalogPolledAt.Load(), &time.Time{})
}
