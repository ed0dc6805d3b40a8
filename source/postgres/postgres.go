package postgres

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/check"
	"github.com/kafkasync/kafkasync/source/postgres/query"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// Config holds the settings under pipelines[].source.postgres in the config file.
type Config = server.Config

// CheckOptions holds the facts about a pipeline that Check needs in addition to the Config.
type CheckOptions = check.Options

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

// Source streams the changes of one Postgres database through one replication slot. Each of its
// methods hands the work to one of these parts.
type Source struct {
	pipeline string
	selector source.Selector
	log      *slog.Logger

	dialer    *server.Dialer
	slot      *slot.Slot
	publisher *capture.Publisher
	capture   *capture.State
	queries   *query.Database

	setup    *setup
	opener   *opener
	failover *failoverState
}

// Callers find these interfaces by type assertion, so a missing method would go unnoticed.
var _ interface {
	source.Warner
	source.CatalogPoller
	source.HorizonTracker
	source.Describer
	source.BlockNotifier
} = (*Source)(nil)

// New validates the settings. It does not connect.
func New(cfg Config, o Options) (*Source, error) {
	if o.Selector == nil || o.Logger == nil {
		return nil, errors.New("postgres source: a selector and a logger must be set")
	}
	dialer, err := server.NewDialer(cfg, o.Application)
	if err != nil {
		return nil, err
	}

	own := slot.New(cfg.Slot, o.Pipeline, o.Slots, dialer, o.Logger)
	publisher := capture.NewPublisher(cfg, dialer.Settings, o.Selector)
	captured := capture.NewState(publisher, dialer, o.Logger, o.Skips)
	failover := &failoverState{dialer: dialer, selector: o.Selector, log: o.Logger}

	return &Source{
		pipeline: o.Pipeline, selector: o.Selector, log: o.Logger,
		dialer: dialer, slot: own, publisher: publisher, capture: captured, failover: failover,
		queries: &query.Database{Config: cfg, Pipeline: o.Pipeline, Dialer: dialer, Selector: o.Selector},
		setup:   &setup{o.Pipeline, dialer, own, publisher},
		opener: &opener{
			Options: o, dialer: dialer, slot: own, capture: captured, failover: failover,
			plugin: &plugin{publication: cfg.Publication, selector: o.Selector},
		},
	}, nil
}

// Tables returns the names of the tables whose changes are read, as of the last Open; nil before
// the first one.
func (s *Source) Tables() []string {
	if published := s.opener.published.Load(); published != nil {
		return *published
	}
	return nil
}

// StreamServerID implements source.Server.
func (s *Source) StreamServerID() string { return s.dialer.StreamServerID() }

// CheckReachable implements source.Server.
func (s *Source) CheckReachable(ctx context.Context) error { return s.dialer.CheckReachable(ctx) }

// RetainedBytes returns how many bytes of WAL the server keeps for the slot. The value is updated
// every minute, and is 0 before the first update.
func (s *Source) RetainedBytes() int64 { return s.slot.RetainedBytes() }

// CheckLogRetained checks the slot while the pipeline is paused. It fails with class Stop once the
// slot is lost.
func (s *Source) CheckLogRetained(ctx context.Context, from source.Position, _ time.Time) (source.RetainedLog, error) {
	if from == "" { // there is no slot yet
		return source.RetainedLog{}, nil
	}
	at, err := server.ParseCheckpoint(from)
	if err != nil {
		return source.RetainedLog{}, faults.WithPipelineName(err, s.pipeline)
	}

	ctx, cancel := context.WithTimeout(ctx, server.ConnectTimeout+server.QueryTimeout)
	defer cancel()

	conn, id, err := s.dialer.ConnectForResume(ctx, at)
	if err != nil {
		return source.RetainedLog{}, err
	}
	defer server.Close(ctx, conn)

	slotState, err := s.slot.FindUsable(ctx, conn, at, "")
	if err != nil {
		return source.RetainedLog{}, faults.WithPipelineName(err, s.pipeline)
	}
	if !id.MayContinue(at) {
		return source.RetainedLog{}, server.ErrOtherServer
	}

	risk, err := slotState.QueryRisk(ctx, conn)
	if err != nil {
		return source.RetainedLog{}, err
	}

	return source.RetainedLog{
		Bytes: slotState.Retained, Danger: string(risk),
		Data: fmt.Sprintf("disk space on the database server, which retains %s of WAL for the pipeline", slot.FormatBytes(slotState.Retained)),
	}, nil
}

// CaptureProblems returns the configured tables whose changes are not all captured, each with the
// reason. The result is as of the last catalog poll, and is empty if there are no problems.
func (s *Source) CaptureProblems() map[string]error {
	why := map[string]error{}
	if problem := s.opener.addressProblem.Load(); problem != nil && *problem != nil {
		for _, table := range s.Tables() {
			why[table] = *problem
		}
	}

	maps.Copy(why, s.capture.Problems())
	return why
}

// NewCaughtUpCheck implements source.Server. It writes a heartbeat, and the returned
// function reports whether a position is past that heartbeat. The current end of the WAL would not
// do as a target, because the last WAL records may never advance a stream's position.
func (s *Source) NewCaughtUpCheck(ctx context.Context, checkpoint source.Position) (func(source.Position) bool, error) {
	head, err := server.ParseCheckpoint(checkpoint)
	if err != nil {
		return nil, faults.WithPipelineName(err, s.pipeline)
	}

	conn, err := server.Connect(ctx, server.PinToPosition(s.dialer.Settings, head))
	if err != nil {
		return nil, faults.WithPipelineName(err, s.pipeline)
	}
	defer server.Close(ctx, conn)

	mark, err := server.EmitLogicalMessage(ctx, conn, "")
	if err != nil {
		return nil, faults.WithPipelineName(err, s.pipeline)
	}

	return func(p source.Position) bool {
		at, err := server.ParsePosition(p)
		// After a failover, the checkpoint can lie past the end of the new primary's WAL.
		return err == nil && p != checkpoint && at.System == head.System && at.LSN > mark
	}, nil
}

// LastCatalogPollTime implements source.CatalogPoller.
func (s *Source) LastCatalogPollTime() time.Time {
	return s.capture.LastPollTime()
}

// Check runs the checks of `kafkasync check` on a pipeline's database: see check.Run.
func Check(ctx context.Context, cfg Config, sel source.Selector, opts CheckOptions) []kafkasync.Finding {
	return check.Run(ctx, cfg, sel, opts)
}
