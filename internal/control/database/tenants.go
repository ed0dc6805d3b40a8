package database

import (
	"context"
	"fmt"
	"sync"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// maxDirectories bounds the directories that reloads leave behind. A reader keeps its own.
const maxDirectories = 256

// directories lets all uses of a query share one list of its tenants.
type directories struct {
	syntax         sqltree.Syntax
	bigintAsString bool

	mu      sync.Mutex
	byQuery map[string]*tenant.Directory
}

func newDirectories(p config.Pipeline) *directories {
	return &directories{
		syntax: sqltree.Syntax{MySQL: p.MySQL.Flavour != ""}, bigintAsString: p.Encoding.BigintAsString,
		byQuery: map[string]*tenant.Directory{},
	}
}

// Tenants returns the directory of a query that has tenants.
func (l Loader) Tenants(q source.Query) *tenant.Directory {
	all := l.tenants
	key := fmt.Sprintf("%q %q %t %q", q.Table, q.SQL, q.Exact, *q.Tenants)

	all.mu.Lock()
	defer all.mu.Unlock()
	if d := all.byQuery[key]; d != nil {
		return d
	}
	if len(all.byQuery) >= maxDirectories {
		clear(all.byQuery)
	}

	db := tenant.Database{
		Loader:         l.Loader,
		Analyze:        l.Tracer.AnalyzeDependencies,
		Syntax:         all.syntax,
		BigintAsString: all.bigintAsString,
	}
	all.byQuery[key] = tenant.NewDirectory(db, q)
	return all.byQuery[key]
}

// NewDocumentReader implements source.Loader, also for a query with tenants.
func (l Loader) NewDocumentReader(q source.Query) source.Documents {
	if q.Tenants != nil {
		return l.Tenants(q).NewReader()
	}
	return l.Loader.NewDocumentReader(q)
}

// ResultColumns implements source.Loader, also for a query with tenants.
func (l Loader) ResultColumns(ctx context.Context, q source.Query) ([]source.ResultColumn, error) {
	if q.Tenants != nil {
		return l.Tenants(q).Columns(ctx)
	}
	return l.Loader.ResultColumns(ctx, q)
}

// DiffSessionFromDefaults implements source.Loader, also for a query with tenants.
func (l Loader) DiffSessionFromDefaults(ctx context.Context, q source.Query, keys []string) ([]source.SessionDifference, error) {
	if q.Tenants != nil {
		return l.Tenants(q).DiffSession(ctx, keys)
	}
	return l.Loader.DiffSessionFromDefaults(ctx, q, keys)
}

// AnalyzeDependencies implements source.Tracer, also for a query with tenants.
func (l Loader) AnalyzeDependencies(ctx context.Context, q source.Query) (*source.Trace, error) {
	if q.Tenants != nil {
		return l.Tenants(q).Analyze(ctx)
	}
	return l.Tracer.AnalyzeDependencies(ctx, q)
}
