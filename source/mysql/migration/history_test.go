package migration

import (
	"context"
	"fmt"
	"log/slog"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// fakeBinlog is a Cursor and a Catalog. Its transactions are numbered from 1, and each of its
// tables has the key id and one more column.
type fakeBinlog struct {
	read, end uint32
	columns   map[string]string // at the end, by table
}

func afterTransaction(n uint32) binlog.Position {
	file := binlog.FilePosition{Server: gtid.UUID{1}, File: "binlog.000001", Offset: binlog.FirstOffset + n}
	return binlog.Position{Kind: binlog.KindFile, File: file}
}

func (b *fakeBinlog) ReadPosition() binlog.Position       { return afterTransaction(b.read) }
func (b *fakeBinlog) CurrentTransaction() binlog.Position { return afterTransaction(b.read + 1) }

func (b *fakeBinlog) ReadAtPosition(_ context.Context, tables []string, _ bool) (map[string]*catalog.Table, binlog.Position, error) {
	shown := map[string]*catalog.Table{}
	for _, table := range tables {
		shown[table] = &catalog.Table{
			Columns: []catalog.Column{{Name: "id", Type: "int"}, {Name: b.columns[table], Type: "int"}},
			Indexes: []catalog.Index{{Name: "PRIMARY", Parts: []catalog.IndexPart{{Column: "id"}}}},
		}
	}
	return shown, afterTransaction(b.end), nil
}

// historyFixture is a follower of the tables a and b, whose second column is at first c0.
type historyFixture struct {
	t        *testing.T
	log      *fakeBinlog
	raft     definition.Storage
	follower *Follower
}

// newHistoryFixture starts the follower lag transactions before the end of the binlog.
func newHistoryFixture(t *testing.T, lag uint32) *historyFixture {
	t.Helper()

	log := &fakeBinlog{end: lag, columns: map[string]string{"a": "c0", "b": "c0"}}
	f := &historyFixture{t: t, log: log, raft: sourcetest.NewState()}
	f.restart()
	return f
}

func (f *historyFixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// restart starts a new follower before the first transaction.
func (f *historyFixture) restart() {
	f.t.Helper()

	definitions, err := definition.Load(f.raft)
	f.must(err)

	f.log.read = 0
	f.follower = NewFollower(definitions, Options{Selector: defaultRule{}, Catalog: f.log, Cursor: f.log, Log: slog.Default()})
	f.must(f.follower.Start(f.t.Context(), []string{"a", "b"}, afterTransaction(f.log.end)))
	f.must(f.follower.Advance(f.t.Context()))
}

// crash stores the definitions, but no checkpoint.
func (f *historyFixture) crash() {
	f.t.Helper()

	_, err := f.follower.Flush(f.t.Context(), true)
	f.must(err)
	f.restart()
}

// commit ends the current transaction and its batch, and returns the transaction's number.
func (f *historyFixture) commit() uint32 {
	f.t.Helper()

	f.log.read++
	f.log.end = max(f.log.end, f.log.read)
	f.must(f.follower.Advance(f.t.Context()))
	return f.log.read
}

// renameColumn takes one transaction.
func (f *historyFixture) renameColumn(table, name string) {
	f.t.Helper()

	statement := fmt.Sprintf("ALTER TABLE %s RENAME COLUMN %s TO %s", table, f.log.columns[table], name)
	f.log.columns[table] = name

	change := Change{Table: table, Statements: []*ddl.TableChange{ddl.Parse(statement, "", ddl.Dialect{}).Change}}
	f.must(f.follower.ObserveChange(f.t.Context(), change))
	f.commit()
}

// wantColumn checks the name of a table's second column in a transaction. "" stands for a table
// whose columns are unknown.
func (f *historyFixture) wantColumn(table string, transaction uint32, want string) {
	f.t.Helper()
	f.log.read = transaction - 1

	var got string
	if info := f.follower.Describe(table); info != nil {
		got = info.Columns[1].Name
	}

	if got != want {
		f.t.Errorf("table %s, transaction %d: got the column %q, want %q", table, transaction, got, want)
	}
}

func TestFollower_DescribesEarlierColumnsAfterCrash(t *testing.T) {
	f := newHistoryFixture(t, 0)

	first := f.commit()
	f.renameColumn("a", "c1")
	second := f.commit()
	f.renameColumn("a", "c2")
	third := f.commit()
	f.crash()

	f.wantColumn("a", first, "c0")
	f.wantColumn("a", second, "c1")
	f.wantColumn("a", third, "c2")
	f.wantColumn("b", first, "c0")
}

func TestFollower_DescribesReplacedTableAfterCrash(t *testing.T) {
	f := newHistoryFixture(t, 0)

	before := f.commit()
	f.log.columns["a"] = "c1"
	f.follower.ObserveNewTable("a")
	f.commit()
	after := f.commit()
	f.crash()

	f.wantColumn("a", before, "c0")
	f.wantColumn("a", after, "c1")
}

func TestFollower_DescribesNoRowsOlderThanFirstDefinitionAfterCrash(t *testing.T) {
	f := newHistoryFixture(t, 2)

	f.commit()
	older := f.commit()
	newer := f.commit()
	f.crash()

	f.wantColumn("a", older, "")
	f.wantColumn("a", newer, "c0")
}

// The second follower stores a new table's definition before it has passed the first one's DDL.
func TestFollower_KeepsHistoryThroughTwoCrashes(t *testing.T) {
	f := newHistoryFixture(t, 0)
	before := f.commit()
	f.renameColumn("a", "c1")
	f.crash()

	f.log.columns["new"] = "c0"
	f.follower.ObserveListing([]string{"new"})
	f.follower.ReadNewTables(t.Context())
	f.crash()

	f.wantColumn("a", before, "c0")
}

func TestFollower_DescribesNothingOlderThanItsHistory(t *testing.T) {
	f := newHistoryFixture(t, 0)
	forgotten := f.commit()
	f.renameColumn("b", "c1")

	for i := range maxRevisions {
		f.renameColumn("a", fmt.Sprint("c", i+1))
	}
	recent := f.commit()
	f.crash()

	f.wantColumn("b", forgotten, "")
	f.wantColumn("b", recent, "c1")
}
