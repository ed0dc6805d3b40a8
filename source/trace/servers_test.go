package trace_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func TestMain(m *testing.M) { devtest.Main(m) }

const pg = "postgres"

// tracer is a source of any kind.
type tracer interface {
	source.Tracer
	source.Readable
}

// database is a test's own database, with a source for all of its tables.
type database struct {
	kind, schema string
	source       tracer
	finder       source.Finder
	query        func(sql string) ([][]string, error) // a NULL is "NULL"
	traced       *source.Trace                        // the last result of trace
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// onEachServer runs a test on each kind of server.
func onEachServer(t *testing.T, test func(*testing.T, *database)) {
	t.Parallel()
	for _, kind := range []string{pg, mysql.MySQL, mysql.MariaDB} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, newDatabase(t, kind))
		})
	}
}

func newDatabase(t *testing.T, kind string) *database {
	t.Helper()
	db := &database{kind: kind, schema: "public"}
	switch kind {
	case pg:
		db.openPostgres(t)
	case mysql.MySQL:
		db.openMySQL(t, devtest.MySQL(t))
	default:
		db.openMySQL(t, devtest.MariaDB(t))
	}
	db.openFinder(t)
	return db
}

func (db *database) openFinder(t *testing.T) {
	finder := db.source.NewAffectedDocumentFinder(func() source.Position { return "" })
	t.Cleanup(func() { finder.Close(context.Background()) })
	db.finder = finder
}

// allColumns is a selector that wants whole rows.
type allColumns struct{ *route.Router }

func (allColumns) WantedColumns(_ string, columns, _ []string) ([]string, error) { return columns, nil }

func (db *database) router(t *testing.T) source.Selector {
	router, err := route.New("shop", []route.Rule{{Match: db.table("*")}}, route.Encoding{})
	must(t, err)
	return allColumns{router}
}

func (db *database) openPostgres(t *testing.T) {
	url := devtest.Database(t)
	conn, err := pgconn.Connect(t.Context(), url)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })

	db.query = func(sql string) (rows [][]string, err error) {
		results, err := conn.Exec(t.Context(), sql).ReadAll()
		if err != nil {
			return nil, err
		}
		for _, row := range results[len(results)-1].Rows {
			rows = append(rows, texts(len(row), func(i int) (string, bool) { return string(row[i]), row[i] == nil }))
		}
		return rows, nil
	}

	db.run(t, "SET jit = off", "SET synchronous_commit = local")
	db.source, err = postgres.New(postgres.Config{URL: url, Slot: "unused", Publication: "unused"}, postgres.Options{
		Pipeline: "shop", Application: "test", Selector: db.router(t), Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
}

func (db *database) openMySQL(t *testing.T, server *devstack.MySQL) {
	db.schema = devtest.DatabaseOnMySQL(t, server)
	conn, err := server.Connect(t.Context(), db.schema)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })

	db.query = func(sql string) (rows [][]string, err error) {
		result, err := conn.Execute(sql)
		if err != nil || result.Resultset == nil {
			return nil, err
		}
		for n := range result.RowNumber() {
			rows = append(rows, texts(result.ColumnNumber(), func(i int) (string, bool) {
				text, _ := result.GetString(n, i)
				null, _ := result.IsNull(n, i)
				return strings.Clone(text), null
			}))
		}
		return rows, nil
	}

	db.run(t, "SET NAMES utf8mb4", "SET sql_mode = ''")
	db.source, err = mysql.New(mysql.Config{Flavour: db.kind, URL: server.URL(""), ServerID: 9000}, mysql.Options{
		Pipeline: "shop", Application: "test", Selector: db.router(t), Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
}

func texts(n int, cell func(i int) (text string, null bool)) []string {
	row := make([]string, n)
	for i := range row {
		text, null := cell(i)
		row[i] = text
		if null {
			row[i] = "NULL"
		}
	}
	return row
}

func (db *database) run(t testing.TB, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		if _, err := db.query(sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
}

// either returns the text that fits the kind of database.
func (db *database) either(postgres, others string) string {
	if db.kind == pg {
		return postgres
	}
	return others
}

func (db *database) table(name string) string { return db.schema + "." + name }

// trace returns the trace of a query for the root table r, after a round trip through JSON.
func (db *database) trace(t testing.TB, sql string) *source.Trace {
	t.Helper()
	made, err := db.source.AnalyzeDependencies(t.Context(), source.Query{Table: db.table("r"), SQL: sql})
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}

	text, err := json.Marshal(made)
	must(t, err)
	stored := &source.Trace{}
	must(t, json.Unmarshal(text, stored))
	db.traced = stored
	return stored
}

// dependency returns the zero Dependency for a table that the query does not read.
func (db *database) dependency(trace *source.Trace, table string) source.Dependency {
	at := slices.IndexFunc(trace.Tables, func(d source.Dependency) bool { return d.Table == db.table(table) })
	if at >= 0 {
		return trace.Tables[at]
	}
	return source.Dependency{}
}

// untraced returns the names of the untraced tables without their schema, separated by spaces.
func untraced(trace *source.Trace) string {
	var names []string
	for _, d := range trace.Tables {
		if _, name := source.SplitName(d.Table); d.Untraced != "" {
			names = append(names, name)
		}
	}
	return strings.Join(names, " ")
}

// find runs a lookup for the table r, and returns each key as a comma-separated list of values. It
// checks that the methods for large lookups find the same, and so does a lookup without ShortSQL.
func (db *database) find(t testing.TB, l *source.Lookup, rows [][]source.Value) (keys []string) {
	t.Helper()
	add := func(found [][]source.Value) error {
		for _, key := range found {
			keys = append(keys, keyText(key))
		}
		return nil
	}

	if l.Direct {
		must(t, add(rows))
		return slices.DeleteFunc(keys, func(key string) bool { return strings.Contains(key, "NULL") })
	}
	if err := db.finder.Find(t.Context(), db.table("r"), l, rows, add); err != nil {
		t.Fatalf("%s: %v", l.SQL, err)
	}

	if len(rows) > 0 {
		want := slicesx.SortedSet(keys)
		long := *l
		long.ShortSQL = ""
		listed, walked := db.list(t, &long, rows), db.walk(t, l, rows, 1000)
		if !slices.Equal(listed, want) || !slices.Equal(walked, want) {
			t.Errorf("%s: got %q from List and %q from Walk, want %q", l.SQL, listed, walked, want)
		}
	}
	return keys
}

func keyText(key []source.Value) string {
	return strings.Join(texts(len(key), func(i int) (string, bool) {
		return string(key[i].Bytes), key[i].Kind == source.Null
	}), ",")
}
