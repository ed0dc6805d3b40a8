package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// partTenants measures one store over many tenants, beside the same rows in one schema.
const partTenants = "tenants"

// The row labels of its report that no other part has.
const (
	tenantCPU      = "CPU for each tenant in the initial load, ms"
	tenantCreated  = "a new tenant is searchable, s"
	tenantDropped  = "a dropped tenant is gone, s"
	tenantStatus   = "`kafkasync status`, s"
	tenantFailover = "from `kill -9` of the leader until an edit arrives, s"
)

func parseTenantCounts(list string) (counts []int, err error) {
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("got %q: want a number of tenants", text)
		}
		counts = append(counts, n)
	}
	return counts, nil
}

// compareTenants returns the report of partTenants. Its last column has the rows of the column
// before it in one schema.
func (b *bench) compareTenants(ctx context.Context, engine *devstack.OpenSearch) (string, error) {
	var rigs []*tenantRig
	for _, n := range b.o.tenants {
		rigs = append(rigs, &tenantRig{tenants: n})
	}
	rigs = append(rigs, &tenantRig{tenants: rigs[len(rigs)-1].tenants, merged: true})

	var columns []string
	var results [][]metricValues
	for i, r := range rigs {
		r.b = b
		r.index = index{engine.URL(), fmt.Sprintf("%s%dx", partTenants, i)}

		got, err := r.measure(ctx)
		if err != nil {
			return "", fmt.Errorf("%s: %w", r, err)
		}
		b.progressf("%s: %v", r, got)

		columns = append(columns, r.String())
		results = append(results, []metricValues{got})
	}

	lines := []storeReportRow{
		{loadTime, " %.1f"},
		{tenantCPU, " %.1f"},
		{manyEdit, " %.0f"},
		{tenantCreated, " %.1f"},
		{tenantDropped, " %.1f"},
		{manyIdleCPU, " %.1f"},
		{storeMemory, " %.0f"},
		{tenantStatus, " %.2f"},
		{tenantFailover, " %.1f"},
	}
	title := "One store for all tenants, on three nodes. CPU and memory are those of the leader and the store process"
	return formatManyStoresReport(manyStoresPart{title: title, lines: lines}, columns, results), nil
}

func (r *tenantRig) measure(ctx context.Context) (got metricValues, err error) {
	defer func() { err = errors.Join(err, r.end(context.WithoutCancel(ctx))) }()
	if err := r.prepare(ctx); err != nil {
		return nil, err
	}

	got = metricValues{}
	for _, step := range []func(context.Context, metricValues) error{
		r.measureLoad, r.measureIdle, r.measureEdits, r.measureNewTenant, r.measureStatus, r.measureFailover,
	} {
		if err := step(ctx, got); err != nil {
			return nil, err
		}
	}
	return got, nil
}

func (r *tenantRig) measureLoad(ctx context.Context, got metricValues) error {
	if err := r.start(ctx); err != nil {
		return err
	}

	// The alias appears when the load is complete.
	if err := r.waitUntilDocumentsMatch(ctx, r.indexer, "*", r.tenants*tenantRows); err != nil {
		return fmt.Errorf("loading the store: %w", err)
	}
	got[loadTime] = time.Since(r.began).Seconds()

	used, err := r.usage(ctx)
	got[tenantCPU] = milliseconds(used.cpu) / float64(r.tenants)
	return err
}

func (r *tenantRig) measureIdle(ctx context.Context, got metricValues) error {
	const span = 30 * time.Second
	if err := sleep(ctx, settleTime); err != nil {
		return err
	}

	before, err := r.usage(ctx)
	if err = errors.Join(err, sleep(ctx, span)); err != nil {
		return err
	}

	after, err := r.usage(ctx)
	got[manyIdleCPU] = 100 * (after.cpu - before.cpu).Seconds() / span.Seconds()
	return err
}

// measureEdits edits a random tenant each time, so most edits are the first of their tenant.
func (r *tenantRig) measureEdits(ctx context.Context, got metricValues) error {
	var took []time.Duration
	for range 41 {
		if err := sleep(ctx, rand.N(150*time.Millisecond)); err != nil {
			return err
		}

		one, err := r.edit(ctx, 1+rand.N(r.tenants))
		if err != nil {
			return err
		}
		took = append(took, one)
	}

	got[manyEdit] = milliseconds(percentile(slices.Sorted(slices.Values(took)), 50))
	return nil
}

// edit changes a product of a tenant, and returns the time from the commit to its document.
func (r *tenantRig) edit(ctx context.Context, tenant int) (time.Duration, error) {
	schema, row, id := fmt.Sprint("tenant_", tenant), 1, fmt.Sprintf(`["tenant_%d",1]`, tenant)
	if r.merged {
		schema, row = "public", tenant*tenantRows
		id = strconv.Itoa(row)
	}

	text := fmt.Sprint("edit-", rand.Int64())
	if err := r.exec(ctx, fmt.Sprintf("UPDATE %s.t1 SET name = '%s' WHERE id = %d", schema, text, row)); err != nil {
		return 0, err
	}

	committed := time.Now()
	err := pollUntilDone(ctx, r.indexer, 2*time.Millisecond, func() (bool, error) {
		body, err := r.sendRequest(ctx, http.MethodGet, "/_source/"+url.PathEscape(id), nil)
		return bytes.Contains(body, []byte(text)), err
	})
	if err != nil {
		return 0, fmt.Errorf("waiting for an edit: %w", err)
	}
	return time.Since(committed), nil
}

func (r *tenantRig) measureNewTenant(ctx context.Context, got metricValues) error {
	if r.merged {
		return nil
	}

	for _, step := range []struct {
		line, sql string
		documents int
	}{
		{tenantCreated, schemaSQL("tenant_new", tenantRows), tenantRows},
		{tenantDropped, "DROP SCHEMA tenant_new CASCADE", 0},
	} {
		if err := errors.Join(sleep(ctx, 10*time.Second), r.exec(ctx, step.sql)); err != nil {
			return err
		}

		began := time.Now()
		if err := pollUntilDone(ctx, r.indexer, 100*time.Millisecond, func() (bool, error) {
			n, err := r.count(ctx, "tenant:tenant_new")
			return n == step.documents, err
		}); err != nil {
			return fmt.Errorf("%s: %w", step.line, err)
		}
		got[step.line] = time.Since(began).Seconds()
	}
	return nil
}

func (r *tenantRig) measureStatus(ctx context.Context, got metricValues) error {
	began := time.Now()
	if out, err := r.command(ctx, "status").CombinedOutput(); err != nil {
		return fmt.Errorf("asking for the status: %w: %s", err, out)
	}
	got[tenantStatus] = time.Since(began).Seconds()

	used, err := r.usage(ctx)
	got[storeMemory] = megabytes(used.peak)
	return err
}

func (r *tenantRig) measureFailover(ctx context.Context, got metricValues) error {
	leader, err := r.leader(ctx)
	if err != nil {
		return err
	}

	began := time.Now()
	if err := r.processes[leader].SignalAndWait(syscall.SIGKILL); err != nil {
		return err
	}
	delete(r.processes, leader)

	_, err = r.edit(ctx, 1)
	got[tenantFailover] = time.Since(began).Seconds()
	return err
}
