package backfill

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// With a schema for each tenant, one logical table is thousands of physical ones. A store loads
// them as one backfill, whose cursor names a tenant and a key. One unreadable tenant holds up no
// other.

const (
	// maxSkipped bounds Backfill.Skipped, and with it the size of a stored backfill.
	maxSkipped = 200
	// maxTenantsPageTime is how long a page collects tenants. It stays below maxRoundTrip, so that
	// many quick queries do not count as one that burdens the database.
	maxTenantsPageTime = maxRoundTrip / 2
)

// SkippedScope returns the tenants whose rows the backfill may lack; ok is false if there are none.
func (b *Backfill) SkippedScope() (scope source.TenantScope, ok bool) {
	if len(b.Skipped) < maxSkipped {
		scope.Only = slices.Sorted(slices.Values(b.Skipped))
	}
	return scope, len(b.Skipped) > 0
}

// CapturedTenants returns the sorted tenants whose table of a name, such as tenant_*.products, is
// being captured.
func (v *View) CapturedTenants(tenants *source.Tenants, table string) (names []string) {
	for _, c := range v.Covered {
		if name, owner := tenants.Generalize(c.Table); owner != "" && name == table && c.Until == "" {
			names = append(names, owner)
		}
	}

	slices.Sort(names)
	return names
}

// tenantList caches the tenants of a backfill. A tenant that is captured later has a gap, and so
// gets a backfill of its own.
type tenantList struct {
	backfill uint64
	names    []string
	listedAt time.Time
	lastRead string // the table of the last page
}

func (c *copier) tenantsOf(bf *Backfill) []string {
	if l := &c.tenants; l.backfill != bf.ID || time.Since(l.listedAt) > turnTime {
		view := c.Repository.View()
		*l = tenantList{backfill: bf.ID, names: view.CapturedTenants(bf.Tenants, bf.Table), listedAt: time.Now()}
	}
	return c.tenants.names
}

// nextOfTenants fills a page with the rows of one tenant after the other. With a page of its own,
// each small tenant would cost a request to Kafka and, in each partition, one to the store's
// target.
func (c *copier) nextOfTenants(ctx context.Context, bf *Backfill, page source.Page, batch *source.Batch) (source.Progress, error) {
	names := c.tenantsOf(bf)
	began := time.Now()
	all := source.Progress{Total: -1}
	batch.Reset()

	for {
		one, err := c.nextOfReadableTenant(ctx, bf, names, page, &c.tenantRows)
		if err != nil {
			return source.Progress{}, err
		}
		for _, row := range c.tenantRows.Changes {
			row.New = batch.CopyRow(row.New)
			batch.Changes = append(batch.Changes, row)
		}

		all.Read += one.Read
		all.Took += one.Took
		all.Last = one.Last
		all.More = one.More

		page.After = one.Last
		page.Limit -= one.Read
		if !one.More || page.Limit <= 0 || batch.IsFull() || time.Since(began) >= maxTenantsPageTime {
			return all, nil
		}
	}
}

// nextOfReadableTenant reads a page of one tenant's table. It skips the tenants that cannot be
// read, so that they hold up no other.
func (c *copier) nextOfReadableTenant(
	ctx context.Context, bf *Backfill, names []string, page source.Page, batch *source.Batch,
) (source.Progress, error) {
	_, table := source.SplitName(bf.Table)
	failure := error(&kafkasync.Fault{Class: kafkasync.Wait, What: "no tenant's table " + table + " is captured"})

	at, more := tenant.ParseCursor(page.After).Seek(names)
	for ; more; at, more = at.Next().Seek(names) {
		own := source.Page{Table: source.FullName(at.Tenant, table), After: at.After, Limit: page.Limit}
		if own.After == "" {
			c.turns++ // for the connection's caches, each tenant is another table
			c.planAhead(ctx, own.Table, func(n int) []string { return tablesAfter(at.Tenant, names, table, n) })
		}

		progress, err := c.nextOfTenant(ctx, own, at.Shape, batch)
		if err == nil {
			c.tenants.lastRead = own.Table
			return progressAmongTenants(progress, at, names, page.Limit), nil
		}

		c.disconnect()
		if _, connectErr := c.ensureConnected(ctx); connectErr != nil {
			return source.Progress{}, err
		}
		c.skipTenant(ctx, bf, at.Tenant, err)
		failure = err
	}

	if page.After == "" {
		return source.Progress{}, fmt.Errorf("reading the first tenant: %w", failure)
	}
	batch.Reset()
	return source.Progress{Last: at.String(), Total: -1}, nil
}

// tablesAfter returns a table of the n tenants that follow one.
func tablesAfter(name string, names []string, table string, n int) []string {
	at, _ := slices.BinarySearch(names, name)
	following := names[at+1:]
	return slicesx.Map(following[:min(n, len(following))], func(schema string) string { return source.FullName(schema, table) })
}

// nextOfTenant starts the table over if its shape is no longer the one that page.After is for.
func (c *copier) nextOfTenant(ctx context.Context, page source.Page, shape string, batch *source.Batch) (source.Progress, error) {
	progress, err := c.reader.Next(ctx, page, batch)
	if page.After != "" && progress.Shape != "" && progress.Shape != shape {
		page.After = ""
		return c.reader.Next(ctx, page, batch)
	}
	return progress, err
}

// progressAmongTenants turns the progress within a tenant's table into that of the whole backfill.
func progressAmongTenants(p source.Progress, at tenant.Cursor, names []string, limit int) source.Progress {
	next := tenant.Cursor{Tenant: at.Tenant, After: p.Last, Shape: p.Shape}
	if !p.More && p.Read < limit {
		next = at.Next()
	}
	_, more := next.Seek(names)

	return source.Progress{Read: p.Read, More: more, Last: next.String(), Total: -1, Took: p.Took}
}

func (c *copier) skipTenant(ctx context.Context, bf *Backfill, name string, why error) {
	if len(bf.Skipped) < maxSkipped && !slices.Contains(bf.Skipped, name) {
		c.Logger.WarnContext(ctx, "a backfill has skipped a tenant, which a pass will load", "table", bf.Table, "tenant", name, "err", why)
		bf.Skipped = append(slices.Clip(bf.Skipped), name)
	}
}
