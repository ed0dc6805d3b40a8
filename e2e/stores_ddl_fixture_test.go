package e2e_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

const (
	// Both schemas get the same statements. The first has ordinary stores, the second is a tenant.
	plainSchema  = "shop"
	tenantSchema = "t_a"

	ddlItems = 12
	// canary replaces the last item's document. No message concerns that item, so the canary stays
	// until a pass or a reindex runs.
	canary = `{"canary":true}`
)

// ddlQuery is a query of the tables items and kinds. A $ stands for their schema.
type ddlQuery struct {
	name   string
	sql    string
	fields []string // besides id and tick
	star   string   // the table whose columns are fields too
}

func namedColumnsQuery() ddlQuery {
	return ddlQuery{
		name:   "named",
		sql:    "SELECT i.id, i.tick, i.a, k.c, label FROM $.items i JOIN $.kinds k ON k.kind = i.kind",
		fields: []string{"a", "c", "label"},
	}
}

// ddlStore is the store of a query for one of the two schemas.
type ddlStore struct {
	ddlQuery

	schema string
}

func (s *ddlStore) String() string { return s.name + "_" + s.schema }

// ddlFixture has stores in Redis, without background passes and delay messages, which would make up
// for a skipped pass.
type ddlFixture struct {
	t       *testing.T
	db      *tenantDB
	cache   *goredis.Client
	stores  []ddlStore
	columns map[string][]string // by table
}

func newDDLFixture(t *testing.T, flavour string, queries ...ddlQuery) *ddlFixture {
	f := &ddlFixture{
		t:     t,
		db:    newTenantDB(t, flavour),
		cache: goredis.NewClient(&goredis.Options{Addr: devtest.Redis(t).Addr()}),
		columns: map[string][]string{
			"items": {"id", "kind", "tick", "a", "b"},
			"kinds": {"kind", "label", "c"},
		},
	}
	t.Cleanup(func() { noError(t, f.cache.Close()) })

	for _, schema := range []string{plainSchema, tenantSchema, "t_unaltered"} {
		f.db.createSchema(schema)
		f.db.createTable(schema, "items (id int PRIMARY KEY, kind int, tick int, a varchar(20), b varchar(20))")
		f.db.createTable(schema, "kinds (kind int PRIMARY KEY, label int, c varchar(20))")

		for id := 1; id <= ddlItems; id++ {
			f.db.exec(schema, fmt.Sprintf("INSERT INTO $.kinds VALUES (%d, 0, 'c '); "+
				"INSERT INTO $.items VALUES (%[1]d, %[1]d, 0, 'a ', 'b ')", id))
		}
	}

	for _, q := range queries {
		f.stores = append(f.stores, ddlStore{q, plainSchema}, ddlStore{q, tenantSchema})
	}
	return f
}

func (f *ddlFixture) pipeline() string {
	rules := fmt.Sprintf("{match: shop.items, topic: %s, delay: 0}, {match: 't_*.items', topic: %[1]s_t, delay: 0}",
		f.db.role)
	return strings.TrimSuffix(f.db.pipeline(), "}") + ", background_share: off, tables: [" + rules + "]}"
}

func (f *ddlFixture) storesSection() string {
	var text strings.Builder
	text.WriteString("stores:\n")

	for _, s := range f.stores {
		from := fmt.Sprintf("table: shop.items, query: %q", f.db.in(s.schema, s.sql))
		if s.schema == tenantSchema {
			from = fmt.Sprintf("tenants: {match: 't_*'}, table: items, query: %q", strings.ReplaceAll(s.sql, "$.", ""))
		}
		fmt.Fprintf(&text, "- {name: %s, %s, redis: {url: %q, prefix: '%s:%[1]s:'}}\n",
			&s, from, devtest.Redis(f.t).URL(), f.db.role)
	}
	return text.String()
}

func (f *ddlFixture) key(s *ddlStore, id int64) string {
	document := strconv.FormatInt(id, 10)
	if s.schema == tenantSchema {
		document = tenantDocumentID(s.schema, id)
	}
	return fmt.Sprintf("%s:%s:%s", f.db.role, s, document)
}

// exec runs SQL in both schemas.
func (f *ddlFixture) exec(sql string) {
	f.t.Helper()
	f.t.Log(sql)

	f.db.exec(plainSchema, sql)
	f.db.exec(tenantSchema, sql)
}

// catchUp returns once each store has noticed all DDL, and has run the passes that it finds
// necessary.
func (f *ddlFixture) catchUp(at *sandbox) {
	f.t.Helper()

	var waits sync.WaitGroup
	for _, s := range f.stores {
		waits.Go(func() {
			_, stderr, code := at.command(f.t, "store", "wait", s.String(), "--strict", "--timeout", "100s")
			if code != 0 {
				f.t.Errorf("store wait %s: got exit status %d, want 0: %s", &s, code, stderr)
			}
		})
	}

	waits.Wait()
	if f.t.Failed() {
		f.t.FailNow()
	}
}

// requireEqual compares each store with its query, once.
func (f *ddlFixture) requireEqual() {
	f.t.Helper()

	for _, s := range f.stores {
		rows := f.expected(&s)
		for id := int64(1); id <= ddlItems; id++ {
			if got, want := f.document(&s, id), f.parse(rows[id]); !maps.Equal(got, want) {
				f.t.Errorf("%s has a stale document: got %v, want %v", &s, got, want)
				break
			}
		}
	}

	if f.t.Failed() {
		f.t.FailNow()
	}
}

// expected returns the database's own JSON for each row of a store's query.
func (f *ddlFixture) expected(s *ddlStore) map[int64]string {
	var pairs []string
	for _, name := range slices.Concat([]string{"id", "tick"}, s.fields, f.columns[s.star]) {
		pairs = append(pairs, fmt.Sprintf("'%s', q.%[1]s", name))
	}

	object := "json_build_object"
	if f.db.mysql {
		object = "JSON_OBJECT"
	}

	sql := fmt.Sprintf("SELECT id, CONCAT(%s(%s)) FROM (%s) q LIMIT %d",
		object, strings.Join(pairs, ", "), s.sql, ddlItems)
	rows, err := f.db.rows(f.t.Context(), f.db.in(s.schema, sql))
	must(f.t, err)
	return rows
}

func (f *ddlFixture) document(s *ddlStore, id int64) map[string]any {
	doc := f.parse(f.cache.Get(f.t.Context(), f.key(s, id)).Val())
	delete(doc, "tenant")
	return doc
}

func (f *ddlFixture) parse(text string) (doc map[string]any) {
	if text != "" {
		must(f.t, json.Unmarshal([]byte(text), &doc))
	}
	return doc
}

// reload makes all stores load an item, without making them look for DDL.
func (f *ddlFixture) reload(id int64, tick int) {
	f.exec(fmt.Sprintf("UPDATE $.items SET tick = %d WHERE id = %d", tick, id))

	for _, s := range f.stores {
		devtest.Until(f.t, time.Minute, s.String()+" has loaded the item", func() bool {
			return f.document(&s, id)["tick"] == float64(tick)
		})
	}
}

func (f *ddlFixture) plantCanaries() {
	for _, s := range f.stores {
		must(f.t, f.cache.Set(f.t.Context(), f.key(&s, ddlItems), canary, 0).Err())
	}
}

func (f *ddlFixture) requireCanaries(after string) {
	f.t.Helper()

	for _, s := range f.stores {
		if got := f.cache.Get(f.t.Context(), f.key(&s, ddlItems)).Val(); got != canary {
			f.t.Fatalf("after %s, %s: got an unchanged document rewritten to %s, want no pass and no reindex",
				after, &s, got)
		}
	}
}

// startNode starts a node with the embedded broker, and waits for the initial loads.
func (f *ddlFixture) startNode() *sandbox {
	s := newSandbox(f.t, raceBuild, "embedded", f.pipeline())
	s.write(f.t, s.text(f.t)+f.storesSection())

	s.start(f.t)
	s.awaitFollowing(f.t)
	f.catchUp(s)
	return s
}
