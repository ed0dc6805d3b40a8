package tenant

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Scope adapts a Reader to one use. The zero Scope reads all tenants.
type Scope struct {
	// Keys returns the keys of the tenants in Only. If the query fails for a tenant in Emptied,
	// Load returns no documents rather than the FailedError.
	source.TenantScope

	// OnFailures is told of the tenants that a call has left out, before the call returns.
	OnFailures func(context.Context, []*FailedError) error
}

// Reader implements source.Documents for all tenants. Its keys are IDs. If the query fails for a
// tenant, Load passes a *FailedError for each of the tenant's IDs, and Keys skips the tenant.
type Reader struct {
	*Directory

	base      source.Documents // any tenant's; its copies share the connections and the measurements
	scope     Scope
	guarded   bool
	onReplica bool
}

// NewReader returns a reader of the documents of all tenants. It does not connect.
func (d *Directory) NewReader() source.Documents {
	r := &Reader{Directory: d, base: d.db.Loader.NewDocumentReader(source.Query{})}
	return r.withOptionalInterfaces()
}

func (r *Reader) withOptionalInterfaces() source.Documents {
	if _, ok := r.base.(source.Replicated); ok {
		return replicated{r}
	}
	return r
}

// ReaderOf returns the Reader behind documents; nil if they are not those of tenants.
func ReaderOf(documents source.Documents) *Reader {
	switch r := documents.(type) {
	case *Reader:
		return r
	case replicated:
		return r.Reader
	}
	return nil
}

// WithScope returns a copy of the reader with another scope.
func (r *Reader) WithScope(s Scope) source.Documents {
	scoped := *r
	scoped.scope = s
	return scoped.withOptionalInterfaces()
}

// Load implements source.Documents.
func (r *Reader) Load(ctx context.Context, ids []string, each func(int, []source.Field, error) error) error {
	if len(ids) == 0 {
		_, err := r.usualVerdict(ctx, failureLifetime)
		return err
	}

	byTenant := map[string][]int{}
	for i, id := range ids {
		name := Of(id)
		byTenant[name] = append(byTenant[name], i)
	}

	var failures []*FailedError
	for _, name := range slices.Sorted(maps.Keys(byTenant)) {
		load := &tenantLoad{ids: ids, indexes: byTenant[name], each: each}
		ran, err := r.run(ctx, name, func(a *access) error { return load.run(ctx, r, a) })

		failure, failed := errors.AsType[*FailedError](err)
		switch {
		case load.callbackErr != nil:
			return load.callbackErr
		case err != nil && !failed:
			return err
		case r.guarded && (failed || !ran): // no statement has checked the commits
			return source.ErrNotVisible
		case !failed:
			continue
		}

		if err := r.escalate(ctx, failure); err != nil {
			return err
		}

		failures = append(failures, failure)
		if r.scope.Empties(name) {
			continue
		}
		for _, i := range load.indexes {
			if err := each(i, nil, failure); err != nil {
				return err
			}
		}
	}
	return r.report(ctx, failures)
}

// escalate returns an error if a load must not continue without a failing tenant.
func (r *Reader) escalate(ctx context.Context, f *FailedError) error {
	if r.scope.Empties(f.Tenant) {
		// The table may have new rows, whose documents a brief failure must not delete.
		if errors.Is(f, source.ErrLocked) || kafkasync.ClassOf(f.Err) == kafkasync.Retry {
			return f.Err
		}
		return nil
	}

	r.mu.Lock()
	allFail := r.usual != nil && r.usual.err != nil
	r.mu.Unlock()
	if !allFail {
		return nil
	}

	_, err := r.usualVerdict(ctx, 0)
	return err
}

// tenantLoad is the part of a call to Load that concerns one tenant.
type tenantLoad struct {
	ids         []string
	indexes     []int // of the tenant's IDs
	each        func(int, []source.Field, error) error
	callbackErr error
}

// run keeps an error of the callback to itself, so that the tenant is not blamed.
func (l *tenantLoad) run(ctx context.Context, r *Reader, a *access) error {
	var keys []string
	var indexes []int
	for _, i := range l.indexes {
		if key, ok := keyOf(l.ids[i], a.form); ok {
			keys = append(keys, key)
			indexes = append(indexes, i)
		}
	}
	if len(keys) == 0 && r.guarded {
		return source.ErrNotVisible
	}
	if len(keys) == 0 {
		return nil
	}

	row := []source.Field{{Name: r.tenants.Field, Value: source.Value{Kind: source.Text, Bytes: []byte(a.name)}, Tenant: true}}
	err := r.documentsOf(a).Load(ctx, keys, func(n int, fields []source.Field, refused error) error {
		row = append(row[:1], fields...)
		l.callbackErr = l.each(indexes[n], row, refused)
		return l.callbackErr
	})
	if l.callbackErr != nil {
		return nil //nolint:nilerr // Load returns it
	}
	return err
}

func (r *Reader) documentsOf(a *access) source.Documents {
	return r.base.(source.Rebinder).WithQuery(a.query) //nolint:forcetypeassert // see source.Rebinder
}

// run calls do for a tenant. ran is false if the tenant does not exist. The error is a *FailedError
// if the tenant is at fault, which it is if the database still answers a query about the tenant.
func (r *Reader) run(ctx context.Context, name string, do func(*access) error) (ran bool, _ error) {
	if !r.tenants.Has(name) {
		return false, nil
	}

	a, err := r.find(ctx, name, false)
	if a == nil {
		return false, err
	}
	err = do(a)
	if err == nil || ctx.Err() != nil || errors.Is(err, source.ErrNotVisible) || errors.Is(err, source.ErrLargeRow) {
		return true, err
	}

	now, findErr := r.find(ctx, name, true)
	switch {
	case now == nil:
		return false, findErr
	case r.onReplica:
		return true, err
	case now.identity != a.identity: // a migration has come between the listing and the query
		return r.run(ctx, name, do)
	}
	return true, r.fail(now.member, err)
}

func (r *Reader) report(ctx context.Context, failures []*FailedError) error {
	if len(failures) == 0 || r.scope.OnFailures == nil {
		return nil
	}
	return r.scope.OnFailures(ctx, failures)
}

// maxTenantsPerPage bounds the time of a call to Keys over tenants with few rows.
const maxTenantsPerPage = 50

// Keys implements source.Documents.
func (r *Reader) Keys(ctx context.Context, cursor string, limit int) (ids []string, next string, err error) {
	names := r.scope.Only
	if names == nil {
		if names, err = r.Names(ctx); err != nil {
			return nil, "", err
		}
	}

	var failures []*FailedError
	at, more := ParseCursor(cursor).Seek(names)
	for n := 0; more && len(ids) < limit && (n < maxTenantsPerPage || len(ids) == 0); n++ {
		following := at.Next()
		_, err := r.run(ctx, at.Tenant, func(a *access) error {
			page, after, err := r.keysOfTenant(ctx, a, at, limit-len(ids))
			if err == nil {
				ids = append(ids, page...)
				following = after
			}
			return err
		})

		if failure, failed := errors.AsType[*FailedError](err); failed {
			failures = append(failures, failure)
		} else if err != nil {
			return nil, "", err
		}
		at, more = following.Seek(names)
	}

	if more {
		next = at.String()
	}
	return ids, next, r.report(ctx, failures)
}

func (r *Reader) keysOfTenant(ctx context.Context, a *access, at Cursor, limit int) (ids []string, next Cursor, _ error) {
	if at.Shape != a.structure {
		at.After = ""
	}

	keys, after, err := r.documentsOf(a).Keys(ctx, at.After, limit)
	for _, key := range keys {
		ids = append(ids, ID(a.name, key, a.form))
	}

	if after == "" {
		return ids, at.Next(), err
	}
	return ids, Cursor{Tenant: a.name, After: after, Shape: a.structure}, err
}

// KeysOnly implements source.Documents.
func (r *Reader) KeysOnly() source.Documents {
	probe := *r
	probe.base = r.base.KeysOnly()
	return &probe
}

// AwaitVisible implements source.Documents.
func (r *Reader) AwaitVisible(ctx context.Context, commits []source.Commit) error {
	return r.base.AwaitVisible(ctx, commits)
}

// Guarded implements source.Guard.
func (r *Reader) Guarded(commits []source.Commit) (_ source.Documents, ok bool) {
	guarded := *r
	guarded.guarded = true

	guarded.base, ok = r.base.Guarded(commits)
	return &guarded, ok
}

// Reconnect implements source.Documents.
func (r *Reader) Reconnect() { r.base.Reconnect() }

// DocumentCost implements source.Documents.
func (r *Reader) DocumentCost() time.Duration { return r.base.DocumentCost() }

// replicated is a Reader whose database has a read replica.
type replicated struct{ *Reader }

var _ source.Replicated = replicated{}

// ReaderOnReplica implements source.Replicated. The tenants are still listed on the primary.
func (r replicated) ReaderOnReplica(ctx context.Context, timeout time.Duration) (source.Documents, error) {
	return r.reading(r.replicatedBase().ReaderOnReplica(ctx, timeout))
}

// ReaderAtNextMark implements source.Replicated.
func (r replicated) ReaderAtNextMark(
	ctx context.Context, commits []source.Commit, timeout time.Duration,
) (source.Documents, error) {
	return r.reading(r.replicatedBase().ReaderAtNextMark(ctx, commits, timeout))
}

// NextMarkTime implements source.Replicated.
func (r replicated) NextMarkTime() time.Time { return r.replicatedBase().NextMarkTime() }

func (r replicated) replicatedBase() source.Replicated {
	return r.base.(source.Replicated) //nolint:forcetypeassert // see withOptionalInterfaces
}

// reading returns a copy of the reader whose base is on the replica, unless there is an error.
func (r replicated) reading(base source.Documents, err error) (source.Documents, error) {
	if err != nil {
		return nil, err
	}

	copied := *r.Reader
	copied.base = base
	copied.onReplica = true
	return &copied, nil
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
