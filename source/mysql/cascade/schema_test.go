package cascade

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"testing"
	"weak"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// fakeStream is a stream whose server accepts no further connection.
type fakeStream struct {
	History

	tables []string
	gaps   []source.Gap
}

func (s *fakeStream) ReadPosition() binlog.Position  { return binlog.Position{} }
func (s *fakeStream) Keep(context.Context, []string) {}
func (s *fakeStream) IsTooNew(history.Stamp) bool    { return false }
func (s *fakeStream) CapturedTables() []string       { return s.tables }
func (s *fakeStream) Exists(table string) bool       { return slices.Contains(s.tables, table) }
func (s *fakeStream) IsStored(table string) bool     { return s.Exists(table) }
func (s *fakeStream) Publishes(table string) bool    { return s.Exists(table) }

func (s *fakeStream) QueueGapOfKind(_ context.Context, kind source.GapKind, _ string, tables ...string) {
	for _, table := range tables {
		s.gaps = append(s.gaps, source.Gap{Table: table, Kind: kind})
	}
}

// newTenantFollower follows the tenants a and b, whose posts belong to users.
func newTenantFollower(t *testing.T) (*Follower, *fakeStream) {
	t.Helper()
	stream := &fakeStream{tables: []string{"a.posts", "b.posts"}}
	record := definition.NewSet(sourcetest.NewState())
	record.SetWatchesCascades(true)

	f := NewFollower(Options{
		Connect:  func(context.Context) (*server.Session, error) { return nil, errors.New("too many connections") },
		Selector: sourcetest.Columns{"a.posts": nil, "b.posts": nil},
		Cursor:   stream, History: stream, Coverage: stream,
		Record: record, Status: new(Status), Limits: DefaultLimits(),
	})

	columns := &catalog.Table{
		Columns: []catalog.Column{{Name: "id", DataType: "int"}},
		Indexes: []catalog.Index{{Name: "PRIMARY", Parts: []catalog.IndexPart{{Column: "id"}}}},
	}
	for _, tenant := range []string{"a", "b"} {
		key := foreignKey{parent: tenant + ".users", columns: []string{"id"}, parentColumns: []string{"id"}, onDelete: cascades}
		f.schema.entries[tenant+".users"] = &entry{table: columns}
		f.schema.entries[tenant+".posts"] = &entry{table: columns, keys: []foreignKey{key}}
	}

	f.Status.attach(f.pool, false)
	f.activate(t.Context(), nil)
	return f, stream
}

func (f *Follower) execute(t *testing.T, sql string) {
	t.Helper()
	f.ObserveDDL(t.Context(), new(ddl.Parse(sql, "a", ddl.Dialect{})), func(name string) string { return name })

	f.nextAt = f.markedAt
	if _, err := f.Settle(t.Context(), new(source.Batch), true); err != nil {
		t.Fatal(err)
	}
}

func TestFollower_DDLReplacesOnlyItsPartAndLeavesNothingBehind(t *testing.T) {
	f, stream := newTenantFollower(t)
	other := f.schema.graph.tables["b.posts"]
	old := weak.Make(f.schema.graph.tables["a.posts"])

	stream.tables = []string{"b.posts"}
	f.execute(t, "DROP DATABASE a")
	runtime.GC()

	if f.schema.graph.tables["b.posts"] != other {
		t.Error("got a new table for the other tenant, want the same one")
	}
	if old.Value() != nil || len(f.schema.entries) != 2 {
		t.Errorf("got the entries %v, and the old table: %t, want only the other tenant", f.schema.entries, old.Value() != nil)
	}
}

func TestNewParts_SurviveKeyWhoseColumnWasJustRenamed(t *testing.T) {
	f, _ := newTenantFollower(t)
	components := newComponents(f.schema.entries, []string{"a.posts"}, sourcetest.Columns{"a.posts": {"renamed"}})

	if len(components) != 1 || components[0].tables[0].published != nil {
		t.Errorf("got %+v, want one part, whose posts have no messages", components)
	}
}

func TestFollower_DetectsCascadesIntoTableThatCannotBeRead(t *testing.T) {
	f, stream := newTenantFollower(t)

	f.execute(t, "ALTER TABLE posts ADD FOREIGN KEY (id) REFERENCES blogs (id) ON DELETE CASCADE")
	if got := f.Status.Report(); !got.Incomplete || len(stream.gaps) > 0 {
		t.Errorf("got %+v and the gaps %v, want an incomplete graph, and no gap yet", got, stream.gaps)
	}

	f.countParentEvent(true)
	f.execute(t, "FLUSH LOGS")
	if want := []source.Gap{{Table: "a.posts", Kind: source.GapUnfollowed}}; !slices.Equal(stream.gaps, want) {
		t.Errorf("got the gaps %v, want %v", stream.gaps, want)
	}
}
