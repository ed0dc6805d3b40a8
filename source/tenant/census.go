package tenant

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// maxExplained is for how many failing tenants a census asks the database for their own errors,
// with the SQL that fixes them. The others have the error of a tenant of the same group.
const maxExplained = 5

// Census is the difference between the tenants in the database and those that a store knows.
type Census struct {
	Changed map[string]string // the identity of each tenant that is new, or has had DDL
	// Used has the identities without the columns that the query cannot use, as far as they are
	// known: of the tenants in Changed, and of those for which the store has none or another.
	Used map[string]string
	// Relabeled are the tenants with an enum label that was changed, perhaps only for a while.
	Relabeled []string
	// Gone are the tenants that no longer exist or match. Dropped are those of them of which the
	// database's catalog proves that they were dropped.
	Gone, Dropped []string
	Failed        []*FailedError
	Recovered     []string
}

// IsRecreated reports whether two identities of a tenant belong to different schemas.
func IsRecreated(before, now string) bool {
	a, _, _ := strings.Cut(before, "/")
	b, _, _ := strings.Cut(now, "/")
	return before != "" && a != b
}

// Known is what a store knows of its tenants.
type Known struct {
	Identities map[string]string    // "" for a tenant that has never been listed
	Used       map[string]string    // see Census
	Failing    []string             // sorted
	Dropped    map[string]time.Time // the binlog has shown their drop, and no census has listed them since
}

// Census compares the last list of tenants with what a store knows.
func (r *Reader) Census(ctx context.Context, known Known) (Census, error) {
	if err := r.refresh(ctx, listingLifetime); err != nil {
		return Census{}, err
	}

	r.mu.Lock()
	members := maps.Clone(r.members)
	r.mu.Unlock()

	c := Census{Changed: map[string]string{}, Used: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		m := members[name]
		v, err := r.verdictOf(ctx, m)
		if err != nil {
			return Census{}, err
		}

		now := identities{tables: m.schemaID + "/" + m.identity, used: r.usedIdentity(m, v), labels: m.labelRevision(v, r.tenants)}
		changed := c.compare(name, now, &known)

		_, failed := slices.BinarySearch(known.Failing, name)
		if err := r.examine(ctx, m, v, failed, changed, &c); err != nil {
			return Census{}, err
		}
	}

	for _, name := range slices.Sorted(maps.Keys(known.Identities)) {
		if members[name] != nil {
			continue
		}
		if err := r.examineAbsent(ctx, name, known, &c); err != nil {
			return Census{}, err
		}
	}
	return c, nil
}

// identities are the hashes of a tenant's definitions: see member.identity, usedIdentity and
// labelRevision.
type identities struct{ tables, used, labels string }

// compare adds a tenant to the census if the store knows other identities. It reports whether the
// tenant is new, or has had DDL on its tables.
//
// The labels' revision is stored after the identity. Adding it there starts no pass as long as the
// store has a used identity that stays the same.
func (c *Census) compare(name string, now identities, known *Known) (changed bool) {
	tables, labels, _ := strings.Cut(known.Identities[name], " ")
	_, wasDropped := known.Dropped[name]
	changed = tables != now.tables || wasDropped

	if labels != "" && now.labels != "" && labels != now.labels {
		c.Relabeled = append(c.Relabeled, name)
	}

	update := changed || now.labels != "" && now.labels != labels && known.Used[name] != ""
	if update {
		c.Changed[name] = strings.TrimSpace(now.tables + " " + now.labels)
	}
	if now.used != "" && (update || now.used != known.Used[name]) {
		c.Used[name] = now.used
	}
	return changed
}

// examine adds a tenant to the census if its query fails, or no longer does.
func (r *Reader) examine(ctx context.Context, m *member, v *verdict, failed, changed bool, c *Census) error {
	if refusal := r.obstacle(v, m.name); refusal != nil {
		if len(c.Failed) < maxExplained && v.err != nil && v.sample.Table != source.FullName(m.name, r.template.root) {
			own := &verdict{sample: r.template.forTenant(m.name, m.structure)}
			if err := r.analyze(ctx, m, own); err != nil {
				refusal = err
			}
		}
		c.Failed = append(c.Failed, &FailedError{Tenant: m.name, Err: refusal})
		return nil
	}
	if !failed {
		return nil
	}

	// Nothing in the catalog shows that a lock has ended, so try the query.
	var err error
	if !changed {
		_, err = r.run(ctx, m.name, func(a *access) error { return r.documentsOf(a).Load(ctx, nil, nil) })
	}
	if failure, ok := errors.AsType[*FailedError](err); ok {
		c.Failed = append(c.Failed, failure)
		return nil
	}

	c.Recovered = append(c.Recovered, m.name)
	return err
}

// examineAbsent adds a known tenant that is not listed to the census.
func (r *Reader) examineAbsent(ctx context.Context, name string, known Known, c *Census) error {
	if !r.tenants.Has(name) {
		c.Gone = append(c.Gone, name)
		return nil
	}

	wasListed := known.Identities[name] != ""
	_, wasDropped := known.Dropped[name]

	a, err := r.find(ctx, name, true)
	failure, failed := errors.AsType[*FailedError](err)
	switch {
	case a != nil: // it is newer than the list
	case failed && failure.Hidden && wasDropped: // the grant was revoked after the drop
		c.Gone = append(c.Gone, name)
		c.Dropped = append(c.Dropped, name)
	case failed && (wasListed || !failure.NoTable):
		c.Failed = append(c.Failed, failure)
	case err != nil && !failed:
		return fmt.Errorf("taking the census of the tenants: %w", err)
	default:
		c.Gone = append(c.Gone, name)

		// MySQL logs a drop. A database that is gone without one may have been lost in a restore.
		if failed || !r.db.Syntax.MySQL {
			c.Dropped = append(c.Dropped, name)
		}
	}
	return nil
}
