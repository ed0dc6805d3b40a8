package tenant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

const (
	// verdictLifetime is how long the analysis of a rare structure is used. The most common one is
	// analyzed with each listing, which reveals changes to shared tables, views and functions.
	verdictLifetime = 10 * time.Minute
	// maxSamples is how many tenants of a structure are tried, because one may be locked or gone.
	maxSamples = 3
)

// verdict is the analysis of the query for the tenants of one structure. It is immutable.
type verdict struct {
	sample  source.Query // of the tenant that was analyzed
	trace   *source.Trace
	columns []source.ResultColumn
	err     error // why the query must not run; the other fields may then be unset
	at      time.Time
}

func (v *verdict) isCurrent() bool {
	if v == nil {
		return false
	}
	if v.err != nil {
		return time.Since(v.at) < failureLifetime
	}
	return time.Since(v.at) < verdictLifetime
}

// judgeAll returns the verdict of each structure, and the usual one. If the query works for no
// tenant, the usual verdict is the most common failure.
func (d *Directory) judgeAll(ctx context.Context, members map[string]*member) (verdicts map[string]*verdict, usual *verdict, _ error) {
	groups := map[string][]*member{}
	for _, m := range members {
		groups[m.structure] = append(groups[m.structure], m)
	}
	commonFirst := func(a, b string) int { return cmp.Or(len(groups[b])-len(groups[a]), cmp.Compare(a, b)) }

	verdicts = map[string]*verdict{}
	for _, structure := range slices.SortedFunc(maps.Keys(groups), commonFirst) {
		d.mu.Lock()
		v := d.verdicts[structure]
		d.mu.Unlock()

		needsUsual := usual == nil || usual.err != nil
		if needsUsual || !v.isCurrent() {
			var err error
			if v, err = d.judge(ctx, groups[structure], v); err != nil {
				return nil, nil, err
			}
		}

		verdicts[structure] = v
		if usual == nil || needsUsual && v.err == nil {
			usual = v
		}
	}
	return verdicts, usual, nil
}

// verdictOf returns the verdict for a tenant, whose structure may be new.
func (d *Directory) verdictOf(ctx context.Context, m *member) (*verdict, error) {
	d.mu.Lock()
	v := d.verdicts[m.structure]
	d.mu.Unlock()
	if v != nil && (v.err == nil || v.isCurrent()) {
		return v, nil
	}

	v, err := d.judge(ctx, []*member{m}, v)
	if err != nil {
		return nil, err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.verdicts[m.structure] = v
	return v, nil
}

// judge analyzes the query for tenants of one structure. before is their last verdict, or nil. It
// fails only if the database is at fault.
func (d *Directory) judge(ctx context.Context, group []*member, before *verdict) (v *verdict, _ error) {
	// Only a large table shows in the plan that the query lacks an index.
	slices.SortFunc(group, func(a, b *member) int { return cmp.Or(cmp.Compare(b.size, a.size), cmp.Compare(a.name, b.name)) })

	for _, m := range group[:min(len(group), maxSamples)] {
		v = &verdict{sample: d.template.forTenant(m.name, m.structure), at: time.Now()}
		if v.err = d.analyze(ctx, m, v); v.err == nil {
			return v, nil
		}
		if ctx.Err() != nil || kafkasync.Unreachable(v.err) {
			return nil, v.err
		}
	}

	isLasting := errors.As(v.err, new(*source.QueryError)) || errors.As(v.err, new(*source.DeniedError))
	if !isLasting && before != nil && before.err == nil {
		return before, nil
	}
	return v, nil
}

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
	if err := d.requireIsolation(trace, m.name); err != nil {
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
	v.trace.KeyForm = d.keyForm(v.columns)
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
func (d *Directory) requireIsolation(trace *source.Trace, tenant string) error {
	if len(trace.Opaque) > 0 {
		return d.refuse("with tenants, every table that the query reads must be known, but %s", trace.Opaque[0])
	}
	if trace.Children {
		return d.refuse("with tenants, no table may inherit from %s", source.FullName(tenant, d.template.root))
	}

	if at := slices.IndexFunc(trace.Indirect, d.tenants.Has); at >= 0 {
		return d.refuse("the query reaches the tenant %s through a view or a parent table", trace.Indirect[at])
	}
	if t := slicesx.Find(trace.Tables, func(t source.Dependency) bool { return t.Unlogged }); t != nil {
		return d.refuse("with tenants, the query cannot read %s, which could hold the rows of any tenant: %s", t.Table, t.Untraced)
	}

	tables := slicesx.Map(trace.Tables, func(t source.Dependency) string { return t.Table })
	hasViews := len(slicesx.Without(d.template.shared, tables...)) > 0

	for _, table := range tables {
		switch schema, name := source.SplitName(table); {
		case schema == tenant && slices.Contains(d.template.own, name):
		case d.tenants.Has(schema):
			return d.refuse("the query reads %s, which belongs to a tenant", table)
		case slices.Contains(d.template.own, name) && !slices.Contains(d.template.shared, table) && !hasViews:
			// The analysis resolves names by itself, so it would reveal a name that was not rewritten.
			return d.refuse("the query reads %s in place of the tenant's table", table)
		}
	}
	return nil
}

// generalize returns a tenant's trace as that of all tenants.
func (d *Directory) generalize(trace *source.Trace, tenant string) *source.Trace {
	general := *trace
	general.Tables = slices.Clone(trace.Tables)

	for i := range general.Tables {
		t := &general.Tables[i]
		name, owner := d.tenants.Generalize(t.Table)
		if owner == "" {
			t.Lookups, t.Advice = nil, nil
			t.Untraced = cmp.Or(t.Untraced, "all tenants share the table")
			continue
		}

		t.Table = name
		t.Lookups = slicesx.Map(t.Lookups, func(l source.Lookup) source.Lookup { return d.template.generalizeLookup(l, tenant) })
	}

	slices.SortFunc(general.Tables, func(a, b source.Dependency) int { return cmp.Compare(a.Table, b.Table) })
	return &general
}

func (d *Directory) keyForm(columns []source.ResultColumn) source.KeyForm {
	key := slices.DeleteFunc(slices.Clone(columns), func(c source.ResultColumn) bool { return !c.Key })
	if len(key) != 1 {
		return source.KeyComposite
	}

	switch key[0].Type {
	case source.TypeInt, source.TypeFloat, source.TypeBool:
		return source.KeyNumber
	case source.TypeBigInt, source.TypeUnsigned:
		if !d.db.BigintAsString {
			return source.KeyNumber
		}
	default:
	}
	return source.KeyString
}

// refusal returns why the query must not run for the tenants that have a verdict, or nil.
func (d *Directory) refusal(v *verdict) error {
	d.mu.Lock()
	usual := d.usual
	d.mu.Unlock()

	if v.err != nil || usual == nil || usual.err != nil {
		return v.err
	}
	if !slices.Equal(v.trace.Key, usual.trace.Key) || v.trace.KeyForm != usual.trace.KeyForm {
		return d.refuse("the key of %s differs from that of most tenants, such as %s, in its columns or their types", v.sample.Table, usual.sample.Table)
	}
	return nil
}

// usualVerdict returns the verdict of most tenants. It fails if the query works for no tenant.
func (d *Directory) usualVerdict(ctx context.Context, maxAge time.Duration) (*verdict, error) {
	d.mu.Lock()
	if d.usual == nil || d.usual.err != nil { // the cause may have been fixed
		maxAge = 0
	}
	d.mu.Unlock()

	if err := d.refresh(ctx, maxAge); err != nil {
		return nil, err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.usual == nil {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("no schema that matches %s has a table %s that the database user can see", d.tenants.Match, d.template.root),
			Fix:   "create the first tenant, or correct the store's tenants and table",
		}
	}
	return d.usual, d.usual.err
}

// Analyze lists the tenants again, and returns the dependencies of the query for all of them. A
// table of the tenants has a name such as tenant_*.products.
func (d *Directory) Analyze(ctx context.Context) (*source.Trace, error) {
	usual, err := d.usualVerdict(ctx, 0)
	if err != nil {
		return nil, err
	}

	all := *usual.trace
	all.Tables = slices.Clone(all.Tables)
	all.Fingerprint = digest(all.Fingerprint, all.Key, all.KeyForm) // another key changes all IDs

	d.mu.Lock()
	verdicts := maps.Clone(d.verdicts)
	d.mu.Unlock()

	for _, structure := range slices.Sorted(maps.Keys(verdicts)) {
		if v := verdicts[structure]; v != usual && d.refusal(v) == nil {
			mergeTrace(&all, v.trace)
		}
	}
	return &all, nil
}

// mergeTrace extends a trace, so that it also finds the changed documents of another structure.
func mergeTrace(all, other *source.Trace) {
	all.Volatile = slicesx.Distinct(slices.Concat(all.Volatile, other.Volatile))

	for _, t := range other.Tables {
		at, found := slices.BinarySearchFunc(all.Tables, t.Table, func(d source.Dependency, name string) int { return cmp.Compare(d.Table, name) })
		if found {
			mergeDependency(&all.Tables[at], &t)
		} else {
			all.Tables = slices.Insert(all.Tables, at, t)
		}
	}
}

func mergeDependency(into, other *source.Dependency) {
	into.Reads = mergeReads(into.Reads, other.Reads)
	into.Mentioned = slicesx.SortedSet(slices.Concat(into.Mentioned, other.Mentioned))
	into.Untraced = cmp.Or(into.Untraced, other.Untraced)
	into.Scanned = max(into.Scanned, other.Scanned)
	if !reflect.DeepEqual(into.Filters, other.Filters) {
		into.Filters = nil
	}

	if !slices.EqualFunc(into.Lookups, other.Lookups, isSameLookup) {
		into.Lookups = nil
		into.Untraced = cmp.Or(into.Untraced, "the table's join columns differ among the tenants")
		return
	}

	into.Lookups = slices.Clone(into.Lookups)
	for i := range into.Lookups {
		l, same := &into.Lookups[i], &other.Lookups[i]
		l.Reads = mergeReads(l.Reads, same.Reads)
		l.LacksOld = l.LacksOld || same.LacksOld
		l.Scans = l.Scans || same.Scans
		if l.ShortSQL != same.ShortSQL {
			l.ShortSQL = ""
		}
	}
}

func isSameLookup(a, b source.Lookup) bool {
	return a.SQL == b.SQL && a.Step == b.Step && a.Direct == b.Direct && slices.Equal(a.Inputs, b.Inputs) && slices.Equal(a.Types, b.Types)
}

func mergeReads(a, b source.Reads) source.Reads {
	return source.Reads{Columns: slicesx.SortedSet(slices.Concat(a.Columns, b.Columns)), All: a.All || b.All}
}

// Columns returns the columns of the documents: the tenant, and those that the query returns for
// most tenants.
func (d *Directory) Columns(ctx context.Context) ([]source.ResultColumn, error) {
	usual, err := d.usualVerdict(ctx, failureLifetime)
	if err != nil {
		return nil, err
	}

	first := source.ResultColumn{Name: d.tenants.Field, Type: source.TypeText, Key: true, Tenant: true}
	if d.template.query.Exact {
		first.SQLType = "text"
		first.KeyOrder = 1
	}

	columns := []source.ResultColumn{first}
	for _, c := range usual.columns {
		if c.KeyOrder > 0 {
			c.KeyOrder++
		}
		columns = append(columns, c)
	}
	return columns, nil
}

// DiffSession is source.Loader.DiffSessionFromDefaults, for the tenant of the first ID.
func (d *Directory) DiffSession(ctx context.Context, ids []string) ([]source.SessionDifference, error) {
	if len(ids) == 0 {
		return nil, nil
	}

	a, err := d.find(ctx, Of(ids[0]), false)
	if a == nil {
		return nil, err
	}

	var keys []string
	for _, id := range ids {
		if key, ok := keyOf(id, a.form); ok && Of(id) == a.name {
			keys = append(keys, key)
		}
	}
	return d.db.Loader.DiffSessionFromDefaults(ctx, a.query, keys)
}
