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
	root   string  // the store's table, without a schema
	places []place // in the order of the text

	own    []string // the tables that each tenant has, without a schema; includes root
	shared []string // the tables and views that the query names with their schema
	named  []string // the schemas of the functions and types that the query names
}

// place is a range of the query's text: an empty one before a table, or a call of current_schema().
type place struct{ from, to int }

func (p place) isCall() bool { return p.to > p.from }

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

	for _, r := range references {
		name := r.Path[len(r.Path)-1]
		if len(r.Path) == 1 {
			t.own = slicesx.AppendNew(t.own, name)
			t.places = append(t.places, place{r.At, r.At})
			continue
		}

		schema := r.Path[len(r.Path)-2]
		if q.Tenants.Has(schema) || syntax.MySQL && q.Tenants.Has(strings.ToLower(schema)) { // see lower_case_table_names
			return nil, documents.InvalidQueryFault(q, r.At, fmt.Errorf("the query names the tenant %s: write %s without a schema, "+
				"or add the schema to tenants.except if all tenants share its tables", schema, name))
		}
		t.shared = slicesx.AppendNew(t.shared, source.FullName(schema, name))
	}

	tokens, _ := sqltree.Lex(q.SQL, syntax) // TableReferences has succeeded
	t.named = sqltree.SchemasOfFunctionsAndTypes(tokens)
	if !syntax.MySQL { // there, a load makes the tenant the default database
		t.addCallsOfCurrentSchema(tokens)
	}
	return t, nil
}

func (t *template) addCallsOfCurrentSchema(tokens []sqltree.Token) {
	for _, call := range sqltree.SearchPathReads(tokens) {
		if call.Unqualified() != "current_schema" {
			continue
		}

		p := place{call.Name.At, call.Name.At + len(call.Name.Text)}
		if call.After.IsParenGroup() {
			p.to += strings.IndexByte(t.query.SQL[p.to:], ')') + 1
		}
		t.places = append(t.places, p)
	}

	slices.SortFunc(t.places, func(a, b place) int { return a.from - b.from })
}

// forTenant returns the query that loads one tenant's documents. See source.Query.Shape.
func (t *template) forTenant(tenant, shape string) source.Query {
	var sql strings.Builder
	copied := 0
	for _, p := range t.places {
		sql.WriteString(t.query.SQL[copied:p.from])
		copied = p.to

		if p.isCall() {
			// A subquery gives a result column the name that the call would.
			sql.WriteString("(SELECT " + literal(tenant) + `::name AS "current_schema")`)
		} else {
			sql.WriteString(" " + t.syntax.Quote(tenant) + ".")
		}
	}
	sql.WriteString(t.query.SQL[copied:])

	return source.Query{
		Table: source.FullName(tenant, t.root),
		SQL:   sql.String(),
		Exact: t.query.Exact,
		Shape: shape,
	}
}

// literal returns a tenant as a Postgres string. Every character is escaped, so that it cannot be
// mistaken for a string of the query's author.
func literal(tenant string) string {
	var escaped strings.Builder
	for _, c := range tenant {
		fmt.Fprintf(&escaped, `\U%08x`, c)
	}
	return "E'" + escaped.String() + "'"
}

// anyTenant stands for the tenant in the SQL of a lookup or of a fix.
const anyTenant = "{tenant}"

// renamer replaces one tenant by another in SQL that kafkasync has written.
func renamer(from, to string) *strings.Replacer {
	pairs := []string{literal(from), literal(to)}
	for _, s := range []sqltree.Syntax{{}, {MySQL: true}} {
		pairs = append(pairs, s.Quote(from)+".", s.Quote(to)+".")
	}
	return strings.NewReplacer(pairs...)
}

// generalizeLookup replaces a tenant in a lookup by anyTenant.
func (t *template) generalizeLookup(l source.Lookup, tenant string) source.Lookup {
	l = replaceInLookup(l, renamer(tenant, anyTenant))

	for i, name := range l.Types { // the server quotes a type's schema only if it must
		if rest, ok := strings.CutPrefix(name, tenant+"."); ok {
			l.Types[i] = t.syntax.Quote(anyTenant) + "." + rest
		}
	}
	return l
}

// Lookup returns a lookup of a tenant store's Trace for one tenant.
func Lookup(l *source.Lookup, tenant string) *source.Lookup {
	return new(replaceInLookup(*l, renamer(anyTenant, tenant)))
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
