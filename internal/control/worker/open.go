// Package worker implements the command `kafkasync stores`. For each store in the config file, it
// connects to the source database and the target, and runs the store. The command `kafkasync check`
// also uses this package, to test the stores without running them.
package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
)

// Store is a configured store with its loader, definition and target.
type Store struct {
	config.Store
	*Source

	Definition record.Definition
	Documents  source.Documents
	Target     target.Target // built from Store.Target

	set       *Set
	footprint targets.Footprint
	columns   *atomic.Pointer[[]source.ResultColumn] // see learnKeyColumns
	copying   *atomic.Pointer[record.Generation]     // the last known Record.GenerationCopying
}

// Source is the database of a pipeline, whose connections its stores share.
type Source struct {
	pipeline   config.Pipeline
	Router     *route.Router
	Encoding   route.Encoding
	Loader     database.Loader
	analyzer   *serialQueryAnalyzer
	budgets    *store.Budgets
	checkpoint atomic.Pointer[source.Position] // from the leader's latest answer
}

// followPipeline tells the loader which server the pipeline reads, if the leader has said so.
func (s *Source) followPipeline(checkpoint source.Position, server string) {
	if checkpoint == "" {
		return
	}
	s.checkpoint.Store(&checkpoint)
	s.Loader.FollowServer(server)
}

// Set holds the stores of a config file.
type Set struct {
	All     []Store
	sources map[string]*Source // by pipeline
	open    sync.Map           // its keys are the stores that are built and not closed
}

// ExternalSystems holds the functions through which stores reach the database, the targets and
// Kafka. Tests replace them.
type ExternalSystems struct {
	// NewLoader returns the loader that runs the stores' queries. Outside tests it is
	// database.NewLoader.
	NewLoader  func(*config.Config, config.Pipeline, source.Selector, func() source.Position, *slog.Logger) (database.Loader, error)
	OpenTarget func(kind targets.Kind, cfg targets.Config, storeName string) (targets.Opened, error)
	Kafka      store.Client
}

func realExternalSystems() ExternalSystems {
	return ExternalSystems{
		NewLoader: database.NewLoader,
		Kafka:     store.KafkaClient(),
		OpenTarget: func(kind targets.Kind, cfg targets.Config, storeName string) (targets.Opened, error) {
			return kind.Open(cfg, storeName)
		},
	}
}

// Open builds the stores without connecting to any server. If some stores fail, Open returns the
// others together with the error.
func Open(cfg *config.Config, log *slog.Logger) (*Set, error) {
	o := newStoreSet()
	var errs []error
	for _, entry := range cfg.Stores {
		if one, err := o.buildStore(cfg, entry, realExternalSystems(), log); err != nil {
			errs = append(errs, fmt.Errorf("setting up store %s: %w", entry.Name, err))
		} else {
			o.All = append(o.All, *one)
		}
	}
	return o, errors.Join(errs...)
}

func newStoreSet() *Set { return &Set{sources: map[string]*Source{}} }

// Close closes the connections of the stores.
func (set *Set) Close(ctx context.Context) {
	for _, s := range set.sources {
		s.Loader.Close(ctx)
		s.analyzer.closeDatabaseSession(ctx)
	}
	for i := range set.All {
		set.All[i].close()
	}
}

// close closes the connections that the store does not share.
func (s *Store) close() {
	s.set.open.Delete(s)
	if c, ok := s.Target.Writer.(io.Closer); ok {
		_ = c.Close() // nothing can be done about an error at shutdown
	}
}

// buildStore builds a store that uses the set's shared connections to the pipeline's database.
func (set *Set) buildStore(cfg *config.Config, entry config.Store, parts ExternalSystems, log *slog.Logger) (*Store, error) {
	p := cfg.Pipelines[slices.IndexFunc(cfg.Pipelines, func(p config.Pipeline) bool { return p.Name == entry.Pipeline })]
	if set.sources[p.Name] == nil {
		limits := store.Limits{BackgroundShare: p.BackgroundShare, RepeatShare: p.RepeatShare, RepairRate: p.Backfill.Rate}
		s := &Source{pipeline: p, Encoding: p.Encoding, budgets: store.NewBudgets(limits)}
		s.checkpoint.Store(new(source.Position))

		var err error
		if s.Router, err = route.NewWithCatchAllRule(cfg.Name, p.Name, p.Rules, p.Encoding); err != nil {
			return nil, err
		}
		if s.Loader, err = parts.NewLoader(cfg, p, s.Router, func() source.Position { return *s.checkpoint.Load() }, log); err != nil {
			return nil, err
		}

		s.analyzer = newSerialQueryAnalyzer(s.Loader.Tracer)
		s.Loader.Tracer = s.analyzer
		set.sources[p.Name] = s
	}

	one := &Store{Store: entry, Source: set.sources[p.Name], set: set, columns: new(atomic.Pointer[[]source.ResultColumn])}
	one.columns.Store(new([]source.ResultColumn))
	one.copying = new(atomic.Pointer[record.Generation])
	one.Documents = one.documentLoaderFor(one.SourceQuery())
	if err := one.openTargetAndBuildDefinition(parts); err != nil {
		return nil, err
	}

	set.open.Store(one, nil)
	return one, nil
}

// checkQuery returns the errors in a store's query, and the warnings that its documents may be
// wrong or missing. It omits warnings about individual source tables, such as a missing database
// index, because the store's status already shows them next to each table.
func (s *Store) checkQuery(ctx context.Context) ([]kafkasync.Finding, error) {
	if s.Definition.Queue { // the target is a message queue, so the store runs no query
		return nil, nil
	}

	if err := s.ValidateQuery(ctx); err != nil {
		return nil, err
	}
	s.learnKeyColumns(ctx)

	secrets, err := s.DiagnoseSecretColumns(ctx)
	if err != nil {
		return nil, err
	}

	// While the query runs for some tenants, no finding with a fix for each tenant is kept.
	found, err := s.DiagnoseTablesReadByQuery(ctx, s.runsForSomeTenants())
	if err != nil {
		zone, zoneErr := s.diagnoseTimeZone(ctx, "the query could not be analyzed")
		return append(secrets, zone...), cmp.Or(zoneErr, fmt.Errorf("%w: %w", store.ErrUnknownTables, err))
	}

	// A tenant that lacks an index fails by itself, unless all do.
	failsOnlyTenants := s.runsForSomeTenants()

	found = slices.DeleteFunc(found, func(f kafkasync.Finding) bool {
		if f.ID == finding.TableScan && failsOnlyTenants {
			return true
		}
		return f.Severity != kafkasync.SeverityError && !query.WarnsOfWrongDocuments(f)
	})
	return append(secrets, found...), nil
}

func (s *Store) runsForSomeTenants() bool {
	return s.Tenants != nil && s.Loader.Tenants(s.SourceQuery()).RunsForSome()
}

// ValidateQuery returns an error if the database rejects the query, or if the store's settings do
// not fit the query's columns.
func (s *Store) ValidateQuery(ctx context.Context) error {
	err := s.Documents.Load(ctx, nil, nil)
	if err == nil {
		return s.checkColumns(ctx)
	}

	if kafkasync.ClassOf(err) == kafkasync.Retry {
		return err
	}

	// Dependency analysis gives a better error for some causes, such as a view in place of the
	// table.
	_, explained := s.Loader.AnalyzeDependencies(ctx, s.SourceQuery())
	return cmp.Or(explained, err)
}

// DiagnoseTablesReadByQuery analyzes which tables the store's query depends on, and returns the
// resulting diagnostics. brief is for a store with tenants, and limits each fix to a few of them.
func (s *Store) DiagnoseTablesReadByQuery(ctx context.Context, brief bool) (_ []kafkasync.Finding, err error) {
	q := s.SourceQuery()

	var trace *source.Trace
	if brief {
		trace, err = s.Loader.Tenants(q).AnalyzeBriefly(ctx)
	} else {
		trace, err = s.Loader.AnalyzeDependencies(ctx, q)
	}
	if err != nil {
		return nil, fmt.Errorf("analyzing the store's query: %w", err)
	}

	loop, err := s.diagnoseFeedbackLoop(ctx, trace)
	if err != nil {
		return nil, err
	}

	zone, err := s.diagnoseTimeZone(ctx, trace.TimeZoneUse)
	if err != nil {
		return nil, err
	}
	return slices.Concat(query.DiagnoseTableSyncModes(s.Router, q, trace), loop, zone), nil
}

// mayPass reports whether err, which may be nil, says nothing about a query or its settings.
func mayPass(err error) bool {
	return err != nil && (kafkasync.ClassOf(err) == kafkasync.Retry || kafkasync.Unreachable(err))
}
