package node_test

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

// simTenants is a store of itemsAndLine for some tenants. A tenant's new order line changes all of
// its documents, and asks for a pass over that tenant.
type simTenants struct {
	*simStoreCluster

	schemas *simSchemas
}

var tenantNames = []string{"t_a", "t_b", "t_c"}

// tenantSetup is the initial state of a scenario with tenants.
type tenantSetup struct {
	rows     int64         // of each tenant
	keys     string        // a further key of the pipeline
	pageTime time.Duration // of a statement that loads a thousand documents
}

// simulateTenants runs a scenario on three nodes and one store process, once the store is loaded.
func simulateTenants(t *testing.T, setup tenantSetup, scenario func(s *simTenants)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		keys := "tables: [{match: t_*.items, topic: items, delay: 0}, " +
			"{match: public.*, topic: shared, delay: 0}]\n    " + setup.keys
		s := &simTenants{
			simStoreCluster: &simStoreCluster{simCluster: newSimCluster(t, keys), target: newSimTarget(index)},
		}
		s.table = "table: items, tenants: {match: t_*}"
		s.plain = s.config
		s.config = s.configWith(itemsAndLine)

		s.schemas = newSimSchemas(s.db, setup)
		s.prepareProcess = func(_ context.Context, p *storeProcess, _ *config.Config) {
			p.Parts.NewLoader = s.schemas.newLoader
		}

		defer s.close()
		defer s.stopProcesses()
		s.start("a", "b", "c")
		s.startProcess(itemsAndLine)
		s.awaitCluster()

		s.waitUntil(5*time.Minute, "the initial load", func() bool { return s.differenceIn(tenantNames...) == "" })
		s.await(5*time.Minute, "all to be well", healthy)
		scenario(s)
	})
}

// differenceIn returns how some tenants' documents differ from the query, or "".
func (s *simTenants) differenceIn(tenants ...string) string {
	return firstDifference(ofTenants(s.target.visible(true), tenants), ofTenants(s.schemas.documents(), tenants))
}

func ofTenants(documents map[string]string, tenants []string) map[string]string {
	maps.DeleteFunc(documents, func(id, _ string) bool { return !slices.Contains(tenants, tenant.Of(id)) })
	return documents
}

func tenantID(name string, id int64) string {
	return tenant.ID(name, strconv.FormatInt(id, 10), source.KeyNumber)
}

// deleteDocumentsOf deletes a tenant's first documents, as another program would.
func (s *simTenants) deleteDocumentsOf(name string, count int64) {
	for id := range count {
		s.target.edit(tenantID(name, id+1), nil)
	}
}

// keepBusy makes a tenant ask for a pass twice a second.
func (s *simTenants) keepBusy(name string) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())

	var running sync.WaitGroup
	running.Go(func() {
		for wait.For(ctx, 500*time.Millisecond) {
			s.schemas.changeLine(name)
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

// simSchemas is the tenants' part of a simDatabase, and their loader.
type simSchemas struct {
	*simDatabase

	pageTime time.Duration

	schemaMu sync.Mutex
	byName   map[string]*simSchema
	changes  int
}

type simSchema struct {
	items map[int64]string
	note  string
}

func newSimSchemas(db *simDatabase, setup tenantSetup) *simSchemas {
	db.WithTenants(tenantNames...)
	db.tables.WithTenants(tenantNames...)

	d := &simSchemas{simDatabase: db, pageTime: setup.pageTime, byName: map[string]*simSchema{}}
	for _, name := range tenantNames {
		d.byName[name] = &simSchema{items: map[int64]string{}}
		d.commitIn(name, steps(sourcetest.Insert, 1, setup.rows, "an item"))
		d.changeLine(name)
	}
	return d
}

func (s *simSchemas) newLoader(
	_ *config.Config, p config.Pipeline, _ source.Selector, _ func() source.Position, _ *slog.Logger,
) (database.Loader, error) {
	return database.LoaderOf(p, s, s), nil
}

func (s *simSchemas) commitIn(name string, tx sourcetest.Tx) {
	s.Memory.Commit(s.commitUnloggedIn(name, tx))
}

// commitUnloggedIn returns the transaction with the names of the tenant's tables.
func (s *simSchemas) commitUnloggedIn(name string, tx sourcetest.Tx) sourcetest.Tx {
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

	s.tables.Commit(tx)
	return tx
}

func (s *simSchemas) changeLine(name string) {
	s.schemaMu.Lock()
	s.changes++
	note := fmt.Sprint(" line ", s.changes)
	s.schemaMu.Unlock()

	s.commitIn(name, sourcetest.Tx{{Kind: sourcetest.Update, Row: sourcetest.OrderLineRow(1, 1, note)}})
}

// documents returns what the query returns for all tenants.
func (s *simSchemas) documents() map[string]string {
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

func (*simSchemas) ListTables(_ context.Context, _ string, names []string) (tables []source.TableState, _ error) {
	for _, schema := range tenantNames {
		for _, name := range names {
			tables = append(tables, source.TableState{Schema: schema, Name: name})
		}
	}
	return tables, nil
}

func (*simSchemas) ExplainAbsence(context.Context, string) (source.Absence, error) {
	return source.NoSchema, nil
}

func (*simSchemas) ResultColumns(context.Context, source.Query) ([]source.ResultColumn, error) {
	return []source.ResultColumn{{Name: "id", Type: source.TypeInt, Key: true}, {Name: "name"}}, nil
}

func (s *simSchemas) NewTraceSession() source.TraceSession { return s }

func (*simSchemas) CatalogVersion(context.Context) (string, error) { return "", nil }

func (*simSchemas) AnalyzeDependencies(_ context.Context, q source.Query) (*source.Trace, error) {
	schema, _ := source.SplitName(q.Table)
	all := source.Reads{All: true}

	return &source.Trace{Key: []string{"id"}, Tables: []source.Dependency{
		{Table: q.Table, Reads: all},
		{Table: source.FullName(schema, sourcetest.Lines), Reads: all, Untraced: "the subquery has a LIMIT"},
	}}, nil
}

func (s *simSchemas) NewDocumentReader(q source.Query) source.Documents {
	return schemaDocuments{db: s}.WithQuery(q)
}

// schemaDocuments are the documents of one tenant.
type schemaDocuments struct {
	sourcetest.PlainDocuments

	db       *simSchemas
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
