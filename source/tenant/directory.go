package tenant

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

const (
	// listingLifetime is how long the list of all tenants is used. The process in charge of a store
	// renews it sooner, with each analysis of the query.
	listingLifetime = time.Minute
	// failureLifetime is how long a tenant's query is not tried again after it has failed. A
	// failure costs a connection, or the wait for a lock.
	failureLifetime = 5 * time.Second
)

// Database is what a Directory needs of a pipeline's database.
type Database struct {
	Loader  source.Loader
	Analyze func(context.Context, source.Query) (*source.Trace, error)

	Syntax         sqltree.Syntax
	BigintAsString bool // in keys
}

// Directory knows the tenants of one query. Its methods may be called concurrently.
type Directory struct {
	db       Database
	tenants  *source.Tenants
	template *template
	invalid  error // why there is no template

	listing wait.Mutex // held while all tenants are listed

	mu       sync.Mutex
	members  map[string]*member
	names    []string    // the sorted keys of members; replaced, never changed
	grouped  [][]*member // see groupMembers; nil if a member has changed since
	listedAt time.Time
	verdicts map[string]*verdict // by group
	usual    *verdict            // of the most common structure that works; nil if none does
}

// member is a schema that matches, and has the store's table. It is immutable.
type member struct {
	name     string
	schemaID string
	// structure is equal for the tenants whose tables have the same definitions and privileges.
	structure string
	identity  string // changes with DDL on the tenant's tables
	// group is equal for the tenants that one analysis stands for. Beyond structure, they agree in
	// their indexes and foreign keys, and in which tables are too large to scan.
	group string

	tables    []source.TableState // in the order of template.own
	rows      int64
	view      string // one of the tenant's relations that is a view, or ""
	foldsCase bool   // see source.TableState

	failure  error // of the last load
	failedAt time.Time
}

// NewDirectory returns the directory for a query with tenants. It does not connect.
func NewDirectory(db Database, q source.Query) *Directory {
	d := &Directory{db: db, tenants: q.Tenants, verdicts: map[string]*verdict{}}
	d.template, d.invalid = parseTemplate(q, db.Syntax)
	return d
}

// refresh lists all tenants, unless the list is younger than maxAge.
func (d *Directory) refresh(ctx context.Context, maxAge time.Duration) error {
	isFresh := func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return time.Since(d.listedAt) < maxAge
	}
	if d.invalid != nil || isFresh() {
		return d.invalid
	}

	d.listing.Lock()
	defer d.listing.Unlock()
	if isFresh() {
		return nil
	}

	members, err := d.list(ctx, "")
	if err != nil {
		return err
	}

	grouped := groupMembers(members)
	verdicts, usual, err := d.judgeAll(ctx, grouped)
	if err != nil {
		return err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.members = members
	d.names = slices.Sorted(maps.Keys(members))
	d.grouped = grouped
	d.listedAt = time.Now()
	d.verdicts = verdicts
	d.usual = usual
	return nil
}

// list reads one tenant from the catalog, or all tenants for "".
func (d *Directory) list(ctx context.Context, schema string) (map[string]*member, error) {
	tables, err := d.db.Loader.ListTables(ctx, schema, d.template.own)
	if err != nil {
		return nil, fmt.Errorf("listing the tenants: %w", err)
	}

	bySchema := map[string]map[string]source.TableState{}
	for _, t := range tables {
		if bySchema[t.Schema] == nil {
			bySchema[t.Schema] = map[string]source.TableState{}
		}
		bySchema[t.Schema][t.Name] = t
	}

	members := map[string]*member{}
	for name, own := range bySchema {
		if _, hasRoot := own[d.template.root]; hasRoot && d.tenants.Has(name) && (schema == "" || schema == name) {
			members[name] = newMember(d.template, own)
		}
	}
	return members, nil
}

func newMember(tpl *template, tables map[string]source.TableState) *member {
	root := tables[tpl.root]
	m := &member{name: root.Schema, schemaID: root.SchemaID, foldsCase: root.FoldsCase}

	// A connection shares its statements by structure, so that includes the query.
	structure := []string{tpl.query.Table, tpl.query.SQL}
	var identity, traits []string
	for _, name := range tpl.own {
		if stored := m.storedName(name); !slices.Contains(tpl.own, stored) {
			name = stored
		}

		t := tables[name]
		structure = append(structure, t.Structure)
		identity = append(identity, t.Structure, t.Identity)
		traits = append(traits, t.Traits, strconv.FormatBool(t.Rows > source.MaxScannedRows))

		m.tables = append(m.tables, t)
		m.rows += t.Rows
		if t.IsView {
			m.view = name
		}
	}

	m.structure = digest(structure, m.view)
	m.identity = digest(identity)[:12]
	m.group = m.structure + strings.Join(traits, " ")
	return m
}

// storedName returns a name from the query as the catalog spells it.
func (m *member) storedName(name string) string {
	if m.foldsCase {
		return strings.ToLower(name)
	}
	return name
}

func digest(parts ...any) string {
	return fmt.Sprintf("%.12x", sha256.Sum256(fmt.Appendf(nil, "%q", parts)))
}

// access is what is needed to run the query for a tenant.
type access struct {
	*member

	query source.Query
	form  source.KeyForm
}

// find returns the access to a tenant. It returns a *FailedError if the query cannot run for the
// tenant, and neither if the tenant does not exist. If again is set, it does not trust the list.
func (d *Directory) find(ctx context.Context, name string, again bool) (*access, error) {
	if err := d.refresh(ctx, listingLifetime); err != nil {
		return nil, err
	}

	d.mu.Lock()
	m := d.members[name]
	d.mu.Unlock()

	switch {
	case m != nil && time.Since(m.failedAt) < failureLifetime:
		return nil, &FailedError{Tenant: name, Err: m.failure}
	case m == nil, again, m.failure != nil:
		listed, err := d.list(ctx, name)
		if err != nil {
			return nil, err
		}
		m = listed[name]
		d.replace(name, m)
	}
	if m == nil {
		return nil, d.explainAbsence(ctx, name)
	}

	v, err := d.verdictOf(ctx, m)
	if err != nil {
		return nil, err
	}
	if err := d.obstacle(v, name); err != nil {
		return nil, d.fail(m, err)
	}
	return &access{member: m, query: d.template.forTenant(name, m.structure), form: v.trace.KeyForm}, nil
}

// fail remembers that the query has failed for a tenant.
func (d *Directory) fail(m *member, cause error) *FailedError {
	failed := *m
	failed.failure = cause
	failed.failedAt = time.Now()
	d.replace(m.name, &failed)

	return &FailedError{Tenant: m.name, Err: cause}
}

// replace sets the entry of one tenant, or removes it if m is nil.
func (d *Directory) replace(name string, m *member) {
	d.mu.Lock()
	defer d.mu.Unlock()

	before := len(d.members)
	if m == nil {
		delete(d.members, name)
	} else {
		d.members[name] = m
	}

	d.grouped = nil
	if len(d.members) != before {
		d.names = slices.Sorted(maps.Keys(d.members))
	}
}

// explainAbsence returns nil if the schema of a tenant that is not listed does not exist either.
func (d *Directory) explainAbsence(ctx context.Context, name string) error {
	table := source.FullName(name, d.template.root)
	absence, err := d.db.Loader.ExplainAbsence(ctx, table)
	if err != nil {
		return fmt.Errorf("looking for the tenant %s: %w", name, err)
	}

	switch absence {
	case source.NoSchema:
		return nil
	case source.NoTable:
		return &FailedError{Tenant: name, NoTable: true, Err: &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the table " + table + " does not exist",
			Fix: "finish the tenant's migration; or drop its schema, or add it to tenants.except",
		}}
	default:
		return &FailedError{Tenant: name, Hidden: true, Err: &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the database user may not read " + table,
			Fix: "GRANT SELECT ON " + quote.MySQLAllTables(name) + " TO the user; or add the tenant to tenants.except",
		}}
	}
}

// Names returns the sorted names of the tenants. The caller must not change the slice.
func (d *Directory) Names(ctx context.Context) ([]string, error) {
	if err := d.refresh(ctx, listingLifetime); err != nil {
		return nil, err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	return d.names, nil
}

// FailedError says why the query cannot run for one tenant. The tenant keeps its documents.
type FailedError struct {
	Tenant  string
	NoTable bool // the schema lacks the store's table, so it may be no tenant at all
	Hidden  bool // the user may not know whether the tenant exists
	Err     error
}

func (f *FailedError) Error() string {
	return "the query fails for the tenant " + f.Tenant + ": " + f.Err.Error()
}

// Unwrap returns the cause.
func (f *FailedError) Unwrap() error { return f.Err }

// IsFailure reports whether a document could not be loaded because of its tenant.
func IsFailure(err error) bool { return errors.As(err, new(*FailedError)) }
