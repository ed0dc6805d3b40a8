package tenant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// verdictLifetime is how long the analysis of a rare group is used. The most common one is
	// analyzed with each listing, which reveals changes to shared tables, views and functions.
	verdictLifetime = 10 * time.Minute
	// maxSamples is how many tenants of a group are tried, because one may be locked or gone.
	maxSamples = 3
)

// verdict is the analysis of the query for the tenants of one group. It is immutable.
type verdict struct {
	sample  source.Query // of the tenant that was analyzed
	trace   *source.Trace
	columns []source.ResultColumn
	err     error // why the query must not run; the other fields may then be unset
	at      time.Time

	// sampleTables have their Columns. They are nil unless the analysis is known to have seen them.
	sampleTables []source.TableState
}

func (v *verdict) isCurrent() bool {
	if v == nil {
		return false
	}
	if v.err != nil || v.scannedTable() != nil {
		return time.Since(v.at) < failureLifetime
	}
	return time.Since(v.at) < verdictLifetime
}

// scannedTable returns a large table that the query scans for each document, or nil.
func (v *verdict) scannedTable() *source.Dependency {
	if v.err != nil {
		return nil
	}
	return slicesx.Find(v.trace.Tables, func(t source.Dependency) bool { return t.Scanned > source.MaxScannedRows })
}

// hasSameSharedObjects reports whether two analyses have seen the same views, functions and shared
// tables.
func (v *verdict) hasSameSharedObjects(other *verdict) bool {
	if other == nil || v.err != nil || other.err != nil {
		return false
	}
	return v.trace.Fingerprint == other.trace.Fingerprint && v.trace.Identity == other.trace.Identity
}

// group is the tenants that share a verdict.
type group struct {
	*verdict

	tenants []string // sorted
}

// groupMembers returns the members of each group. The groups of the most common structure come
// first.
func groupMembers(members map[string]*member) [][]*member {
	byGroup := map[string][]*member{}
	withStructure := map[string]int{}
	for _, m := range members {
		byGroup[m.group] = append(byGroup[m.group], m)
		withStructure[m.structure]++
	}

	return slices.SortedFunc(maps.Values(byGroup), func(a, b []*member) int {
		return cmp.Or(
			withStructure[b[0].structure]-withStructure[a[0].structure],
			cmp.Compare(a[0].structure, b[0].structure),
			len(b)-len(a),
			cmp.Compare(a[0].group, b[0].group),
		)
	})
}

// groups returns the groups that have a verdict, in the order of groupMembers.
func (d *Directory) groups() (all []group) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.grouped == nil {
		d.grouped = groupMembers(d.members)
	}

	for _, members := range d.grouped {
		if v := d.verdicts[members[0].group]; v != nil {
			names := slicesx.Map(members, func(m *member) string { return m.name })
			all = append(all, group{v, slicesx.SortedSet(names)})
		}
	}
	return all
}

// acceptedGroups returns the groups that have no refusal. Some may scan a large table.
func (d *Directory) acceptedGroups() []group {
	return slicesx.Filter(d.groups(), func(g group) bool { return d.refusal(g.verdict) == nil })
}

// RunsForSome reports whether the query may run for any tenant, as of the last listing.
func (d *Directory) RunsForSome() bool {
	return slices.ContainsFunc(d.acceptedGroups(), func(g group) bool { return g.scannedTable() == nil })
}

// judgeAll returns the verdict of each group, and the usual one. If the query works for no tenant,
// the usual verdict is the most common failure.
func (d *Directory) judgeAll(
	ctx context.Context, grouped [][]*member,
) (verdicts map[string]*verdict, usual *verdict, _ error) {
	d.mu.Lock()
	before := maps.Clone(d.verdicts)
	usualBefore := d.usual
	d.mu.Unlock()

	verdicts = map[string]*verdict{}
	for _, alike := range grouped {
		id := alike[0].group
		v := before[id]

		needsUsual := usual == nil || usual.err != nil
		if needsUsual || !v.isCurrent() || !usual.hasSameSharedObjects(usualBefore) {
			var err error
			if v, err = d.judge(ctx, alike, v); err != nil {
				return nil, nil, err
			}
		}

		verdicts[id] = v
		if usual == nil || needsUsual && v.err == nil {
			usual = v
		}
	}
	return verdicts, usual, nil
}

// verdictOf returns the verdict for a tenant, whose group may be new.
func (d *Directory) verdictOf(ctx context.Context, m *member) (*verdict, error) {
	d.mu.Lock()
	v := d.verdicts[m.group]
	d.mu.Unlock()
	if v != nil && (v.err == nil || v.isCurrent()) {
		return v, nil
	}

	v, err := d.judge(ctx, []*member{m}, v)
	if err != nil {
		return nil, err
	}
	if v.err == nil {
		provisional := *v
		provisional.at = time.Time{} // the next listing finds the group's largest tenant
		v = &provisional
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.verdicts[m.group] = v
	return v, nil
}

// judge analyzes the query for the tenants of one group. before is their last verdict, or nil. It
// fails only if the database is at fault.
func (d *Directory) judge(ctx context.Context, alike []*member, before *verdict) (v *verdict, _ error) {
	// Only a large table shows in the plan that the query lacks an index.
	slices.SortFunc(alike, func(a, b *member) int { return cmp.Or(cmp.Compare(b.rows, a.rows), cmp.Compare(a.name, b.name)) })

	for _, m := range alike[:min(len(alike), maxSamples)] {
		v = &verdict{sample: d.template.forTenant(m.name, m.structure), at: time.Now()}
		v.err = d.analyze(ctx, m, v)
		if v.err != nil && (ctx.Err() != nil || kafkasync.Unreachable(v.err)) {
			return nil, v.err
		}
		if v.err != nil {
			continue
		}

		// A migration may have come between the listing and the analysis. The verdict would then be
		// that of another group.
		listed, err := d.list(ctx, m.name)
		if err != nil {
			return nil, err
		}
		if now := listed[m.name]; now != nil && now.group == m.group {
			v.sampleTables = now.tables
			return v, nil
		}
		v.at = time.Time{}
	}

	isLasting := errors.As(v.err, new(*source.QueryError)) || errors.As(v.err, new(*source.DeniedError))
	if !isLasting && before != nil && before.err == nil {
		return before, nil
	}
	return v, nil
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
		return d.refuse("the key of %s differs from that of most tenants, such as %s, in its columns or their types",
			v.sample.Table, usual.sample.Table)
	}
	return nil
}

// obstacle returns why the query must not run for a tenant of a verdict's group, or nil.
func (d *Directory) obstacle(v *verdict, tenant string) error {
	return cmp.Or(d.refusal(v), v.scanFault(tenant))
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
			Fix:   "create the first tenant, or correct the store's tenants and table, whose letter case must be that of the catalog",
		}
	}
	return d.usual, d.usual.err
}
