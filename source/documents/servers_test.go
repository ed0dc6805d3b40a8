package documents_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func TestMain(m *testing.M) { devtest.Main(m) }

const pg = "postgres"

// server is what the tests need of each kind of server.
type server interface {
	Exec(ctx context.Context, database, sql string) error
	URL(database string) string
	Addr() string
}

// database is a test's own database.
type database struct {
	kind   string // pg, mysql.MySQL or mysql.MariaDB
	server server
	name   string
}

// onEachServer runs a test in a new database on each of the shared servers.
func onEachServer(t *testing.T, test func(*testing.T, database)) {
	t.Parallel()
	for _, kind := range []string{pg, mysql.MySQL, mysql.MariaDB} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, newDatabase(t, kind))
		})
	}
}

func newDatabase(t testing.TB, kind string) database {
	t.Helper()
	if kind == pg {
		url, _, _ := strings.Cut(devtest.Database(t), "?")
		return database{kind, devtest.Postgres(t), url[strings.LastIndexByte(url, '/')+1:]}
	}
	shared := devtest.MySQL
	if kind == mysql.MariaDB {
		shared = devtest.MariaDB
	}
	server := shared(t)
	return database{kind, server, devtest.DatabaseOnMySQL(t, server)}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (db database) run(t testing.TB, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		must(t, db.server.Exec(t.Context(), db.name, sql))
	}
}

// either returns the text that fits the kind of database.
func (db database) either(postgres, others string) string {
	if db.kind == pg {
		return postgres
	}
	return others
}

func (db database) table(name string) string { return db.either("public", db.name) + "." + name }

// loadable is a source of any kind.
type loadable interface {
	source.Source
	NewLoader(checkpoint func() source.Position) source.Loader
}

var serverIDs atomic.Uint32

// source returns a source for all tables. Its URL lists the given hosts, or by default the
// database's own server.
func (db database) source(t testing.TB, enc route.Encoding, rules []route.Rule, hosts ...string) loadable {
	t.Helper()
	router, err := route.New("shop", append(rules, route.Rule{Match: db.table("*")}), enc)
	must(t, err)
	if hosts == nil {
		hosts = []string{db.server.Addr()}
	}

	url := strings.Replace(db.server.URL(db.either(db.name, "")), db.server.Addr(), strings.Join(hosts, ","), 1)
	log := slog.New(slog.DiscardHandler)
	if db.kind == pg {
		s, err := postgres.New(postgres.Config{URL: url, Slot: db.name, Publication: db.name},
			postgres.Options{Pipeline: "shop", Application: "test", Selector: router, Logger: log})
		must(t, err)
		return s
	}
	s, err := mysql.New(mysql.Config{Flavour: db.kind, URL: url, ServerID: 9000 + serverIDs.Add(1)},
		mysql.Options{Pipeline: "shop", Application: "test", Selector: router, Logger: log})
	must(t, err)
	return s
}

// loader returns a loader that accepts any primary.
func (db database) loader(t testing.TB, enc route.Encoding, rules ...route.Rule) source.Loader {
	t.Helper()
	l := db.source(t, enc, rules).NewLoader(func() source.Position { return "" })
	t.Cleanup(func() { l.Close(context.Background()) })
	return l
}

func (db database) documents(t testing.TB, table, sql string) source.Documents {
	t.Helper()
	return db.loader(t, route.Encoding{}).NewDocumentReader(source.Query{Table: db.table(table), SQL: sql})
}

// load returns one result per key: the document as compact JSON, "refused: " and the reason, or
// "none".
func load(ctx context.Context, d source.Documents, keys ...string) ([]string, error) {
	all := make([]string, len(keys))
	for i := range all {
		all[i] = "none"
	}
	return all, d.Load(ctx, keys, func(i int, fields []source.Field, rejected error) error {
		text, err := route.AppendDocument(nil, fields, route.Encoding{}, nil)
		all[i] = strings.NewReplacer(`": `, `":`, `, `, `,`).Replace(string(text))
		if rejected != nil {
			all[i] = fmt.Sprintf("refused: %v", rejected)
		}
		return err
	})
}

// checkDocuments loads keys and checks the results. Its arguments alternate between a key and the
// expected result of load. For a refusal, a substring is enough.
func checkDocuments(t *testing.T, d source.Documents, keysAndDocuments ...string) {
	t.Helper()
	var keys []string
	for i := 0; i < len(keysAndDocuments); i += 2 {
		keys = append(keys, keysAndDocuments[i])
	}

	all, err := load(t.Context(), d, keys...)
	must(t, err)
	slow := func(text string) bool {
		return strings.HasPrefix(text, "refused: ") && strings.Contains(text, "takes more than")
	}
	if slices.ContainsFunc(all, slow) && !slices.ContainsFunc(keysAndDocuments, slow) {
		// The server may have stalled. A query that is really slow times out again.
		all, err = load(t.Context(), d, keys...)
		must(t, err)
	}

	for i, got := range all {
		want := keysAndDocuments[2*i+1]
		why, rejected := strings.CutPrefix(want, "refused: ")
		if got != want && (!rejected || !strings.HasPrefix(got, "refused: ") || !strings.Contains(got, why)) {
			t.Errorf("key %s: got %.300s, want %.300s", keys[i], got, want)
		}
	}
}
