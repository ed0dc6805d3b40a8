package history

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// defaultRule publishes every table but those named parent under its primary key.
type defaultRule struct{ sourcetest.Columns }

func (defaultRule) Captures(table string) bool { return table != "parent" }

// fakeServer is a Cursor and a Catalog. Its transactions are numbered from 1. Its tables have
// only integer columns.
type fakeServer struct {
	read, end uint32
	tables    map[string][]string // the columns at the end
	key       string              // of all tables
	isEmpty   bool                // its tables have no rows at the end
	asked     int                 // about how many tables
}

func afterTransaction(n uint32) binlog.Position {
	file := binlog.FilePosition{Server: gtid.UUID{1}, File: "binlog.000001", Offset: binlog.FirstOffset + n}
	return binlog.Position{Kind: binlog.KindFile, File: file}
}

func (s *fakeServer) ReadPosition() binlog.Position       { return afterTransaction(s.read) }
func (s *fakeServer) CurrentTransaction() binlog.Position { return afterTransaction(s.read + 1) }

func (s *fakeServer) ReadAtPosition(ctx context.Context, tables []string, _ bool) (map[string]*catalog.Table, binlog.Position, error) {
	return s.ReadBeforePosition(ctx, tables)
}

func (s *fakeServer) ReadBeforePosition(_ context.Context, tables []string) (map[string]*catalog.Table, binlog.Position, error) {
	s.asked += len(tables)

	shown := map[string]*catalog.Table{}
	for _, table := range slicesx.Filter(tables, func(table string) bool { return s.tables[table] != nil }) {
		shown[table] = &catalog.Table{
			Columns: slicesx.Map(s.tables[table], func(name string) catalog.Column { return catalog.Column{Name: name, Type: "int"} }),
			Indexes: []catalog.Index{{Name: "PRIMARY", Parts: []catalog.IndexPart{{Column: s.key}}}},
		}
	}
	return shown, afterTransaction(s.end), nil
}

func (s *fakeServer) EndOfBinlog(context.Context) (binlog.Position, error) {
	return afterTransaction(s.end), nil
}

func (s *fakeServer) Describe(_ context.Context, table string) (*rows.TableInfo, error) {
	s.asked++

	names := s.tables[table]
	return &rows.TableInfo{
		Columns:    slicesx.Map(names, func(name string) rows.ColumnInfo { return rows.DescribeColumn(name, "int", "int", "") }),
		PrimaryKey: []int{slices.Index(names, s.key)},
	}, nil
}

func (s *fakeServer) DescribeLoggedColumns(ctx context.Context, table string) (catalog.LoggedColumns, error) {
	info, err := s.Describe(ctx, table)
	return catalog.LoggedColumns{Info: info, End: afterTransaction(s.end)}, err
}

// fixture follows the tables a and b, whose columns are at first id and c0.
type fixture struct {
	t      *testing.T
	server *fakeServer
	raft   definition.Storage
	tables *Tables

	gaps    []source.Gap
	misread []string
}

// newFixture starts lag transactions before the end of the binlog.
func newFixture(t *testing.T, lag uint32) *fixture {
	t.Helper()

	server := &fakeServer{end: lag, key: "id", tables: map[string][]string{"a": {"id", "c0"}, "b": {"id", "c0"}}}
	f := &fixture{t: t, server: server, raft: sourcetest.NewState()}
	f.start()
	return f
}

func (f *fixture) RequestBackfill(_ context.Context, g source.Gap, evenIfEmpty bool) (isEmpty bool, _ error) {
	if f.server.isEmpty && !evenIfEmpty {
		return true, nil
	}

	f.gaps = append(f.gaps, g)
	return false, nil
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// start starts a new stream at the server's read position.
func (f *fixture) start() {
	f.t.Helper()

	definitions, err := definition.Load(f.raft)
	f.must(err)

	f.tables = New(definitions, Options{Selector: defaultRule{}, Catalog: f.server, Cursor: f.server, Gaps: f, Log: slog.Default()})
	f.tables.OnMisread = func(_ context.Context, table string) { f.misread = append(f.misread, table) }

	f.must(f.tables.Start(f.t.Context(), slices.Collect(maps.Keys(f.server.tables)), afterTransaction(f.server.end)))
	f.advance()
}

func (f *fixture) advance() {
	f.t.Helper()

	f.tables.Advance(f.t.Context())
	_, err := f.tables.Settle(f.t.Context())
	f.must(err)
}

func (f *fixture) save() {
	f.t.Helper()
	_, err := f.tables.Flush(f.t.Context(), true)
	f.must(err)
}

// crash stores the definitions, but no checkpoint.
func (f *fixture) crash() {
	f.t.Helper()

	f.save()
	f.server.read = 0
	f.start()
}

// commit ends the current transaction and its batch, and returns the transaction's number.
func (f *fixture) commit() uint32 {
	f.t.Helper()

	f.server.read++
	f.server.end = max(f.server.end, f.server.read)
	f.advance()
	return f.server.read
}

// read reads a transaction with an ALTER TABLE.
func (f *fixture) read(table, clauses string) {
	f.t.Helper()

	change := ddl.Parse("ALTER TABLE t "+clauses, "", ddl.Dialect{}).Change
	f.must(f.tables.ObserveChange(f.t.Context(), Change{Table: table, Statements: []*ddl.TableChange{change}}))
	f.commit()
}

// wantRows reads a transaction whose table map has a table id and no names, and checks the columns.
func (f *fixture) wantRows(table string, tableID uint64, want string) *Description {
	f.t.Helper()

	n := len(strings.Fields(want))
	d, err := f.tables.Describe(f.t.Context(), table, &replication.TableMapEvent{
		TableID: tableID, ColumnCount: uint64(n), ColumnType: slices.Repeat([]byte{mysql.MYSQL_TYPE_LONG}, n), ColumnMeta: make([]uint16, n),
	})
	f.must(err)
	f.must(d.Mismatch)

	if got := strings.Join(d.Info.Definition().Columns, " "); got != want {
		f.t.Errorf("%s: got the columns %s, want %s", table, got, want)
	}

	f.commit()
	return d
}

// wantMisread checks that exactly some tables were reported as misread, and have a guarded gap.
func (f *fixture) wantMisread(want ...string) {
	f.t.Helper()

	tables := slicesx.Map(f.gaps, func(g source.Gap) string { return g.Table })
	isMild := func(g source.Gap) bool { return !g.Guarded() || !g.StartsPass() }

	if !slices.Equal(f.misread, want) || !slices.Equal(tables, slicesx.Without(want, "parent")) || slices.ContainsFunc(f.gaps, isMild) {
		f.t.Errorf("got %q misread and the gaps %+v, want %q", f.misread, f.gaps, want)
	}
}
