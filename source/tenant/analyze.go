package tenant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

// analyze fills in v for one tenant, and returns why the query must not run.
func (d *Directory) analyze(ctx context.Context, m *member, v *verdict) error {
	if m.view != "" && m.view != d.template.root {
		return d.refuse("%s is a view, and one tenant's view can read any other tenant: put the view's SELECT into the query",
			source.FullName(m.name, m.view))
	}

	trace, err := d.db.Analyze(ctx, v.sample)
	if err != nil {
		return d.generalizeError(err, m.name)
	}
	if err := d.requireIsolation(trace, m); err != nil {
		return err
	}

	if v.columns, err = d.db.Loader.ResultColumns(ctx, v.sample); err != nil {
		return err
	}
	if slices.ContainsFunc(v.columns, func(c source.ResultColumn) bool { return strings.EqualFold(c.Name, d.tenants.Field) }) {
		return d.refuse("the query returns a column named %s, like the field for the tenant: rename the column with AS, "+
			"or set tenants.field to another name", d.tenants.Field)
	}

	v.trace = d.generalize(trace, m.name)
	v.trace.KeyForm = keyForm(v.columns, d.db.BigintAsString)
	return nil
}

// generalizeError removes from an error what is true only of one tenant's text of the query.
func (d *Directory) generalizeError(err error, tenant string) error {
	if mistake, ok := errors.AsType[*source.QueryError](err); ok {
		mistake.Column = 0
	}
	if denied, ok := errors.AsType[*source.DeniedError](err); ok && denied.Trace != nil {
		denied.Trace = d.generalize(denied.Trace, tenant)
	}
	return err
}

func (d *Directory) refuse(format string, args ...any) error {
	return documents.InvalidQueryFault(d.template.query, -1, fmt.Errorf(format, args...))
}

// requireIsolation fails if the query, as rewritten for a tenant, may read another tenant's rows.
func (d *Directory) requireIsolation(trace *source.Trace, m *member) error {
	if trace.ReadsSearchPath {
		return d.refuse("with tenants, the search path does not name the tenant: call current_schema() in the query itself, " +
			"and not in a view or a function, and do not read the search path in another way")
	}
	if len(trace.Opaque) > 0 {
		return d.refuse("with tenants, every table that the query reads must be known, but %s", trace.Opaque[0])
	}
	if trace.Children {
		return d.refuse("with tenants, no table may inherit from %s", source.FullName(m.name, d.template.root))
	}

	if at := slices.IndexFunc(trace.Indirect, d.tenants.Has); at >= 0 {
		return d.refuse("the query reaches the tenant %s through a view or a parent table", trace.Indirect[at])
	}
	if t := slicesx.Find(trace.Tables, func(t source.Dependency) bool { return t.Unlogged }); t != nil {
		return d.refuse("with tenants, the query cannot read %s, which could hold the rows of any tenant: %s", t.Table, t.Untraced)
	}

	tables := slicesx.Map(trace.Tables, func(t source.Dependency) string { return t.Table })
	own := slicesx.Map(d.template.own, m.storedName)
	shared := slicesx.Map(d.template.shared, m.storedName)
	hasViews := len(slicesx.Without(shared, tables...)) > 0

	for _, table := range tables {
		switch schema, name := source.SplitName(table); {
		case schema == m.name && slices.Contains(own, name):
		case d.tenants.Has(schema):
			return d.refuse("the query reads %s, which belongs to a tenant", table)
		case slices.Contains(own, name) && !slices.Contains(shared, table) && !hasViews:
			// The analysis resolves names by itself, so it would reveal a name that was not
			// rewritten.
			return d.refuse("the query reads %s in place of the tenant's table", table)
		}
	}
	return nil
}

// generalize returns a tenant's trace as that of its group.
func (d *Directory) generalize(trace *source.Trace, tenant string) *source.Trace {
	inProse := func(text string) string {
		return strings.ReplaceAll(" "+text, " "+source.FullName(tenant, ""), " "+source.FullName(d.tenants.Match, ""))[1:]
	}
	inSQL := renamer(tenant, anyTenant).Replace

	general := *trace
	general.Volatile = slicesx.Map(trace.Volatile, inProse)
	general.Tables = slices.Clone(trace.Tables)

	for i := range general.Tables {
		t := &general.Tables[i]
		t.Cascades = slicesx.Map(t.Cascades, inProse)

		name, owner := d.tenants.Generalize(t.Table)
		if owner == "" {
			t.Lookups, t.Advice = nil, nil
			t.Untraced = cmp.Or(t.Untraced, "all tenants share the table")
			continue
		}

		t.Table = name
		t.Untraced = inProse(t.Untraced)
		t.Lookups = slicesx.Map(t.Lookups, func(l source.Lookup) source.Lookup { return d.template.generalizeLookup(l, tenant) })
		t.Advice = slicesx.Map(t.Advice, func(a source.Advice) source.Advice {
			return source.Advice{Kind: a.Kind, What: inProse(a.What), Fix: inSQL(a.Fix), SQL: inSQL(a.SQL)}
		})
	}

	slices.SortFunc(general.Tables, func(a, b source.Dependency) int { return cmp.Compare(a.Table, b.Table) })
	return &general
}

func keyForm(columns []source.ResultColumn, bigintAsString bool) source.KeyForm {
	key := source.KeyColumns(columns)
	if len(key) != 1 {
		return source.KeyComposite
	}

	switch key[0].Type {
	case source.TypeInt, source.TypeFloat, source.TypeBool:
		return source.KeyNumber
	case source.TypeBigInt, source.TypeUnsigned:
		if !bigintAsString {
			return source.KeyNumber
		}
	default:
	}
	return source.KeyString
}
