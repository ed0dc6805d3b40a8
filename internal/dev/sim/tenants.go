package sim

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// Tenants is a store of ItemsAndLine for some tenants. A tenant's new order line changes all of
// its documents, and asks for a pass over that tenant.
type Tenants struct {
	*StoreCluster

	Schemas *Schemas
}

// TenantNames are the schemas of RunTenants.
var TenantNames = []string{"t_a", "t_b", "t_c"}

// TenantSetup is the initial state of a scenario with tenants.
type TenantSetup struct {
	Rows     int64         // of each tenant
	Keys     string        // a further key of the pipeline
	PageTime time.Duration // of a statement that loads a thousand documents
}

// RunTenants runs a scenario on three nodes and one store process, once the store is loaded.
func RunTenants(t *testing.T, setup TenantSetup, scenario func(s *Tenants)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		keys := "tables: [{match: t_*.items, topic: items, delay: 0}, " +
			"{match: public.*, topic: shared, delay: 0}]\n    " + setup.Keys
		s := &Tenants{
			StoreCluster: &StoreCluster{Cluster: NewCluster(t, keys), Target: NewTarget(Index)},
		}
		s.table = "table: items, tenants: {match: t_*}"
		s.Plain = s.Config
		s.Config = s.ConfigWith(ItemsAndLine)

		s.Schemas = newSimSchemas(s.DB, setup)
		s.PrepareProcess = func(_ context.Context, p *StoreProcess, _ *config.Config) {
			p.Parts.NewLoader = s.Schemas.newLoader
		}

		defer s.Shutdown()
		defer s.StopProcesses()
		s.Start("a", "b", "c")
		s.StartProcess(ItemsAndLine)
		s.AwaitCluster()

		s.WaitUntil(5*time.Minute, "the initial load", func() bool { return s.DifferenceIn(TenantNames...) == "" })
		s.Await(5*time.Minute, "all to be well", IsHealthy)
		scenario(s)
	})
}

// DifferenceIn returns how some tenants' documents differ from the query, or "".
func (s *Tenants) DifferenceIn(tenants ...string) string {
	return FirstDifference(OfTenants(s.Target.Visible(true), tenants), OfTenants(s.Schemas.Documents(), tenants))
}

// OfTenants returns the documents of some tenants.
func OfTenants(documents map[string]string, tenants []string) map[string]string {
	maps.DeleteFunc(documents, func(id, _ string) bool { return !slices.Contains(tenants, tenant.Of(id)) })
	return documents
}

func tenantID(name string, id int64) string {
	return tenant.ID(name, strconv.FormatInt(id, 10), source.KeyNumber)
}

// DeleteDocumentsOf deletes a tenant's first documents, as another program would.
func (s *Tenants) DeleteDocumentsOf(name string, count int64) {
	for id := range count {
		s.Target.Edit(tenantID(name, id+1), nil)
	}
}

// KeepBusy makes a tenant ask for a pass twice a second.
func (s *Tenants) KeepBusy(name string) (stop func()) {
	ctx, cancel := context.WithCancel(s.T.Context())

	var running sync.WaitGroup
	running.Go(func() {
		for wait.For(ctx, 500*time.Millisecond) {
			s.Schemas.ChangeLine(name)
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

// Schemas is the tenants' part of a Database, and their loader.
type Schemas struct {
	*Database

	pageTime time.Duration

	schemaMu sync.Mutex
	byName   map[string]*simSchema
	changes  int
}

type simSchema struct {
	items map[int64]string
	note  string
}

func newSimSchemas(db *Database, setup TenantSetup) *Schemas {
	db.WithTenants(TenantNames...)
	db.Rows.WithTenants(TenantNames...)

	d := &Schemas{Database: db, pageTime: setup.PageTime, byName: map[string]*simSchema{}}
	for _, name := range TenantNames {
		d.byName[name] = &simSchema{items: map[int64]string{}}
		d.CommitIn(name, Steps(sourcetest.Insert, 1, setup.Rows, "an item"))
		d.ChangeLine(name)
	}
	return d
}

func (s *Schemas) newLoader(
	_ *config.Config, p config.Pipeline, _ source.Selector, _ func() source.Position, _ *slog.Logger,
) (database.Loader, error) {
	return database.LoaderOf(p, s, s), nil
}

func (s *Schemas) CommitIn(name string, tx sourcetest.Tx) {
	s.Memory.Commit(s.CommitUnloggedIn(name, tx))
}

// CommitUnloggedIn returns the transaction with the names of the tenant's tables.
func (s *Schemas) CommitUnloggedIn(name string, tx sourcetest.Tx) sourcetest.Tx {
	s.schemaMu.Lock()
	defer s.schemaMu.Unlock()

	schema := s.byName[name]
	for i := range tx {
		switch row := tx[i].Row; {
		case row.Table == sourcetest.Lines:
			schema.note = row.Text
		case tx[i].Kind == sourcetest.Truncate:
			clear(schema.items)
		case tx[i].Kind == sourcetest.Delete:
			delete(schema.items, row.Key[0])
		default:
			schema.items[row.Key[0]] = row.Text
		}
		tx[i].Row.Table = source.FullName(name, tx[i].Row.Table)
	}

	s.Rows.Commit(tx)
	return tx
}

func (s *Schemas) ChangeLine(name string) {
	s.schemaMu.Lock()
	s.changes++
	note := fmt.Sprint(" line ", s.changes)
	s.schemaMu.Unlock()

	s.CommitIn(name, sourcetest.Tx{{Kind: sourcetest.Update, Row: sourcetest.OrderLineRow(1, 1, note)}})
}

// Documents returns what the query returns for all tenants.
func (s *Schemas) Documents() map[string]string {
	s.schemaMu.Lock()
	defer s.schemaMu.Unlock()

	all := map[string]string{}
	for name, schema := range s.byName {
		for id, item := range schema.items {
			all[tenantID(name, id)] = fmt.Sprintf(`{"tenant":%q,"id":%d,"name":%q}`, name, id, item+schema.note)
		}
	}
	return all
}

func (*Schemas) ListTables(_ context.Context, _ string, names []string) (tables []source.TableState, _ error) {
	for _, schema := range TenantNames {
		for _, name := range names {
			tables = append(tables, source.TableState{Schema: schema, Name: name})
		}
	}
	return tables, nil
}

func (*Schemas) ExplainAbsence(context.Context, string) (source.Absence, error) {
	return source.NoSchema, nil
}

func (*Schemas) ResultColumns(context.Context, source.Query) ([]source.ResultColumn, error) {
	return []source.ResultColumn{{Name: "id", Type: source.TypeInt, Key: true}, {Name: "name"}}, nil
}

func (s *Schemas) NewTraceSession() source.TraceSession { return s }

func (*Schemas) CatalogVersion(context.Context) (string, error) { return "", nil }

func (*Schemas) AnalyzeDependencies(_ context.Context, q source.Query) (*source.Trace, error) {
	schema, _ := source.SplitName(q.Table)
	all := source.Reads{All: true}

	return &source.Trace{Key: []string{"id"}, Tables: []source.Dependency{
		{Table: q.Table, Reads: all},
		{Table: source.FullName(schema, sourcetest.Lines), Reads: all, Untraced: "the subquery has a LIMIT"},
	}}, nil
}

func (s *Schemas) NewDocumentReader(q source.Query) source.Documents {
	return schemaDocuments{db: s}.WithQuery(q)
}

// schemaDocuments are the documents of one tenant.
type schemaDocuments struct {
	sourcetest.PlainDocuments

	db       *Schemas
	name     string
	keysOnly bool
}

func (schemaDocuments) AwaitVisible(context.Context, []source.Commit) error { return nil }

func (d schemaDocuments) WithQuery(q source.Query) source.Documents {
	d.name, _ = source.SplitName(q.Table)
	return d
}

func (d schemaDocuments) KeysOnly() source.Documents {
	d.keysOnly = true
	return d
}

func (d schemaDocuments) Keys(_ context.Context, after string, limit int) (keys []string, next string, _ error) {
	d.db.schemaMu.Lock()
	defer d.db.schemaMu.Unlock()

	for id := range d.db.byName[d.name].items {
		keys = append(keys, strconv.FormatInt(id, 10))
	}
	keys, next = pageOf(keys, after, limit)
	return keys, next, nil
}

func (d schemaDocuments) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if took := d.db.pageTime * time.Duration(len(keys)) / 1000; !d.keysOnly {
		if !wait.For(ctx, took) {
			return context.Cause(ctx)
		}
		source.RecordTime(ctx, took, 0)
	}

	for i, key := range keys {
		name, exists := d.nameOf(key)
		if !exists {
			continue
		}

		fields := []source.Field{
			{Name: "id", Value: source.Value{Kind: source.Int, Bytes: []byte(key)}},
			{Name: "name", Value: source.Value{Kind: source.Text, Bytes: []byte(name)}},
		}
		if err := each(i, fields, nil); err != nil {
			return err
		}
	}
	return nil
}

func (d schemaDocuments) nameOf(key string) (name string, exists bool) {
	d.db.schemaMu.Lock()
	defer d.db.schemaMu.Unlock()

	id, _ := strconv.ParseInt(key, 10, 64) // no item has the ID 0
	schema := d.db.byName[d.name]
	name, exists = schema.items[id]
	return name + schema.note, exists
}
