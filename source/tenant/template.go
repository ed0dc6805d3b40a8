package tenant

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// template is a store's query, with the places at which a tenant's schema is inserted.
type template struct {
	syntax sqltree.Syntax
	query  source.Query
	root   string   // the store's table, without a schema
	pieces []string // the SQL around the places

	own    []string // the tables that each tenant has, without a schema; includes root
	shared []string // the tables and views that the query names with their schema
}

func parseTemplate(q source.Query, syntax sqltree.Syntax) (*template, error) {
	t := &template{syntax: syntax, query: q}
	_, t.root = source.SplitName(q.Table)
	t.own = []string{t.root}
	if q.SQL == "" {
		return t, nil
	}

	references, err := sqltree.TableReferences(q.SQL, syntax)
	if err != nil {
		return nil, documents.InvalidQueryFault(q, -1, fmt.Errorf("with tenants, kafkasync must understand the query's SQL: %w", err))
	}

	cut := 0
	for _, r := range references {
		name := r.Path[len(r.Path)-1]
		if len(r.Path) == 1 {
			t.own = slicesx.AppendNew(t.own, name)
			t.pieces = append(t.pieces, q.SQL[cut:r.At])
			cut = r.At
			continue
		}

		schema := r.Path[len(r.Path)-2]
		if q.Tenants.Has(schema) || syntax.MySQL && q.Tenants.Has(strings.ToLower(schema)) { // see lower_case_table_names
			return nil, documents.InvalidQueryFault(q, r.At, fmt.Errorf("the query names the tenant %s: write %s without a schema, "+
				"or add the schema to tenants.except if all tenants share its tables", schema, name))
		}
		t.shared = slicesx.AppendNew(t.shared, source.FullName(schema, name))
	}

	t.pieces = append(t.pieces, q.SQL[cut:])
	return t, nil
}

// forTenant returns the query that loads one tenant's documents. See source.Query.Shape.
func (t *template) forTenant(tenant, shape string) source.Query {
	return source.Query{
		Table: source.FullName(tenant, t.root),
		SQL:   strings.Join(t.pieces, " "+t.syntax.Quote(tenant)+"."),
		Exact: t.query.Exact,
		Shape: shape,
	}
}

// anyTenant stands for the tenant in the SQL of a lookup.
const anyTenant = "{tenant}"

// generalizeLookup replaces a tenant in a lookup by anyTenant.
func (t *template) generalizeLookup(l source.Lookup, tenant string) source.Lookup {
	from, to := t.syntax.Quote(tenant)+".", t.syntax.Quote(anyTenant)+"."
	l = replaceInLookup(l, strings.NewReplacer(from, to))

	for i, name := range l.Types { // the server quotes a type's schema only if it must
		if rest, ok := strings.CutPrefix(name, tenant+"."); ok {
			l.Types[i] = to + rest
		}
	}
	return l
}

// Lookup returns a lookup of a tenant store's Trace for one tenant.
func Lookup(l *source.Lookup, tenant string) *source.Lookup {
	var pairs []string
	for _, s := range []sqltree.Syntax{{}, {MySQL: true}} {
		pairs = append(pairs, s.Quote(anyTenant)+".", s.Quote(tenant)+".")
	}
	return new(replaceInLookup(*l, strings.NewReplacer(pairs...)))
}

func replaceInLookup(l source.Lookup, r *strings.Replacer) source.Lookup {
	l.SQL = r.Replace(l.SQL)
	l.ShortSQL = r.Replace(l.ShortSQL)
	l.Step = r.Replace(l.Step)
	l.Types = slices.Clone(l.Types)
	for i := range l.Types {
		l.Types[i] = r.Replace(l.Types[i])
	}
	return l
}
