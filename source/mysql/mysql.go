package mysql

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/backfill"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/cascade"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/check"
	"github.com/kafkasync/kafkasync/source/mysql/dump"
	"github.com/kafkasync/kafkasync/source/mysql/query"
	"github.com/kafkasync/kafkasync/source/mysql/resume"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Config holds the settings under pipelines[].source.mysql or .mariadb.
type Config = server.Config

// CascadeMode is the type of Config.Cascades.
type CascadeMode = server.CascadeMode

// CheckOptions holds the pipeline settings that Check needs in addition to Config.
type CheckOptions = check.Options

// Values of Config.Flavour.
const (
	MySQL   = server.MySQL
	MariaDB = server.MariaDB
)

// Values of Config.Cascades.
const (
	CascadesAuto   = server.CascadesAuto
	CascadesFollow = server.CascadesFollow
	CascadesOff    = server.CascadesOff
)

// Options holds what a Source needs beyond its Config.
type Options struct {
	Pipeline    string // the pipeline's name, as passed to `kafkasync recover`
	Application string // the name under which the server shows the connections
	Selector    source.Selector
	Logger      *slog.Logger
	// TempDir is an existing directory for temporary files, which never outlive the process. ""
	// uses the system default.
	TempDir string
	// Skips makes the stream skip unreadable events and record the missed changes (a gap) for a
	// backfill to repair. Otherwise the stream ends with a Fault of class Stop.
	Skips bool
}

// Source reads the binlog of one MySQL or MariaDB database.
type Source struct {
	noopReplicationSlots

	dialer   *server.Dialer
	dumps    *dump.Dumper
	resumer  *resume.Resumer
	queries  *query.Database
	captured *capture.State
	selector source.Selector
	log      *slog.Logger

	cascades      *cascade.Status // nil with "cascades: off"
	cascadeLimits cascade.Limits
	noBackfills   bool

	tables       atomic.Pointer[[]string]
	streamServer atomic.Pointer[server.Pinned] // the server of the latest stream; nil before the first
	problems     serverProblems
}

// Callers find most of these by type assertion, which would miss a renamed method silently.
var _ interface {
	source.Source
	source.Server
	source.Readable
	source.Describer
	source.Tracer
	source.EarlyLoader
	source.CascadeFollower
	source.Warner
} = (*Source)(nil)

// Warnings implements source.Warner.
func (s *Source) Warnings() (problems []kafkasync.Fault, notes []string) {
	return nil, s.captured.Notes()
}

// SystemSchemas returns the server's system databases. A rule captures their tables only if it
// names the database explicitly.
func SystemSchemas() []string { return catalog.SystemSchemas() }

// New validates the settings and returns a Source. It does not connect.
func New(cfg Config, o Options) (*Source, error) {
	d, err := server.NewDialer(cfg, o.Pipeline, o.Application, o.Logger)
	if err != nil {
		return nil, err
	}
	if o.Selector == nil || o.Logger == nil {
		return nil, errors.New("mysql source: a selector and a logger must be set")
	}

	dumps := dump.NewDumper(d, cfg.ServerID, o.TempDir)
	captured := capture.NewState(o.Selector, o.Skips, o.Logger)

	s := &Source{
		dialer:   d,
		dumps:    dumps,
		resumer:  resume.NewResumer(d, dumps, captured, o.Logger),
		queries:  query.NewDatabase(d, o.Selector),
		captured: captured,
		selector: o.Selector,
		log:      o.Logger,
	}
	if cfg.Cascades != CascadesOff {
		s.cascades = new(cascade.Status)
		s.cascadeLimits = cascade.DefaultLimits()
		s.noBackfills = cfg.NoBackfills
	}

	return s, nil
}

// Tables returns the tables whose changes are read, as of the last Open. It returns nil before the
// first Open.
func (s *Source) Tables() []string {
	if tables := s.tables.Load(); tables != nil {
		return *tables
	}
	return nil
}

// CaptureProblems returns, for each table with unpublished changes, the reason why they are not
// published. It includes tables that are no longer captured.
func (s *Source) CaptureProblems() map[string]error {
	why := map[string]error{}
	for _, problem := range []*error{s.problems.address.Load(), s.problems.replication.Load()} {
		if problem != nil && *problem != nil {
			for _, table := range s.Tables() {
				why[table] = *problem
			}
		}
	}

	for table, fault := range s.captured.Reasons() {
		why[table] = fault
	}

	return why
}

// Describe implements source.Describer.
func (s *Source) Describe(ctx context.Context, names []string) (map[string]source.Description, error) {
	c, err := s.dialer.Connect(ctx)
	if err != nil {
		return nil, s.dialer.WithPipelineName(err)
	}
	defer c.Close()

	var facts server.Facts
	if source.TracksAny(s.selector, names) {
		if facts, err = c.Inspect(ctx); err != nil {
			return nil, s.dialer.WithPipelineName(err)
		}
	}

	catalog.PrefetchDescribe(ctx, c, names)

	described := map[string]source.Description{}
	for _, name := range names {
		t, info, err := catalog.Describe(ctx, c, name)
		if err != nil {
			return nil, s.dialer.WithPipelineName(err)
		}
		if t == nil {
			continue
		}

		d := source.Description{Definition: info.Definition(), Forms: map[string]source.TextFormat{}, Types: map[string]source.Type{}}
		for _, column := range t.Columns {
			d.Types[column.Name] = rows.TypeFromCatalog(column.DataType, column.Type)
			d.Forms[column.Name] = column.TextFormat()
		}
		d.TrackingFault = check.TrackingFault(s.selector, facts, t)
		described[name] = d
	}

	return described, nil
}

// Read implements source.Readable.
func (s *Source) Read(ctx context.Context) (source.Reader, error) {
	// Read from the server whose binlog is streamed. Another server in the URL may be an old
	// primary that has come back.
	dial := func(ctx context.Context) (*server.Session, error) {
		if from := s.streamServer.Load(); from != nil {
			return from.Connect(ctx)
		}
		return s.dialer.Connect(ctx)
	}

	r := backfill.NewReader(s.dialer, dial, s.selector)
	if err := r.Connect(ctx); err != nil {
		return nil, s.dialer.WithPipelineName(err)
	}
	return r, nil
}

// Check runs the checks of `kafkasync check` on a pipeline's database: see check.Run.
func Check(ctx context.Context, cfg Config, sel source.Selector, opts CheckOptions) []kafkasync.Finding {
	return check.Run(ctx, cfg, sel, opts)
}
