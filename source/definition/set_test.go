package definition_test

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/definition"
)

// storage is a definition.Storage that counts its writes.
type storage struct {
	encoded string
	writes  int
}

func (s *storage) Definitions() string { return s.encoded }

func (s *storage) SaveDefinitions(_ context.Context, encoded string) error {
	s.encoded = encoded
	s.writes++
	return nil
}

func load(t *testing.T, s *storage) *definition.Set {
	t.Helper()

	set, err := definition.Load(s)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func save(t *testing.T, set *definition.Set) {
	t.Helper()

	if err := set.Save(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestSet_LoadsWhatWasSaved(t *testing.T) {
	want := products()
	want.Former = []definition.FormerName{{Name: "title", ID: 2}}

	raft := &storage{}
	set := load(t, raft)
	set.Put("products", want.Clone())
	set.Put("dropped", products())
	set.DeleteFunc(func(id string) bool { return id == "dropped" })
	save(t, set)

	loaded := load(t, raft)
	if got := loaded.Get("products"); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := loaded.Get("dropped"); got != nil {
		t.Errorf("got %+v, want no definition of the deleted table", got)
	}
}

func TestSet_LoadsItsHistory(t *testing.T) {
	want := []definition.Revision{
		{ID: "products", Until: "mariadb:0-1-5"},
		{ID: "products", Until: "mariadb:0-1-9", Table: products()},
	}

	raft := &storage{}
	set := load(t, raft)
	set.History = want
	set.Put("orders", &definition.Table{Columns: []definition.Column{{Name: "number", ID: 1}}})
	save(t, set)

	if got := load(t, raft).History; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestSet_SavesOnlyChanges(t *testing.T) {
	raft := &storage{}
	set := load(t, raft)
	set.Put("products", products())
	save(t, set)

	set = load(t, raft)
	set.Put("products", products())
	save(t, set)

	if raft.writes != 1 {
		t.Errorf("got %d writes, want 1", raft.writes)
	}
}

func TestSet_TenantsShareTheirColumns(t *testing.T) {
	const tables, maxBytesPerTable = 4000, 8

	raft := &storage{}
	set := load(t, raft)
	for i := range tables {
		set.Put(fmt.Sprintf("tenant_%d.products", i), products())
	}
	save(t, set)

	if got := len(raft.encoded); got > tables*maxBytesPerTable {
		t.Errorf("got %d bytes for %d tables, want at most %d for each", got, tables, maxBytesPerTable)
	}

	set = load(t, raft)
	if &set.Get("tenant_1.products").Columns[0] != &set.Get("tenant_2.products").Columns[0] {
		t.Error("got two lists of columns, want one that both tables share")
	}
}

func TestSet_NewTableChangesFewLines(t *testing.T) {
	const tables, maxShare = 500, 10
	tableOf := func(i int) *definition.Table {
		return &definition.Table{Columns: []definition.Column{{Name: fmt.Sprint("column_", i), ID: 1}}}
	}

	raft := &storage{}
	set := load(t, raft)
	for i := range tables {
		set.Put(fmt.Sprint("table_", i), tableOf(i))
		set.History = append(set.History, definition.Revision{ID: fmt.Sprint("table_", i), Table: tableOf(i)})
	}
	save(t, set)
	before := slices.Collect(strings.Lines(raft.encoded))

	set = load(t, raft)
	set.Put("a_new_table", tableOf(tables))
	set.History = append(set.History[1:], definition.Revision{ID: "a_new_table"})
	save(t, set)

	changed := strings.Join(slicesx.Without(slices.Collect(strings.Lines(raft.encoded)), before...), "")
	if len(changed) > len(raft.encoded)/maxShare {
		t.Errorf("got %d of %d bytes changed, want at most a tenth", len(changed), len(raft.encoded))
	}
}

func TestLoad_RejectsDamagedText(t *testing.T) {
	if _, err := definition.Load(&storage{encoded: "bm90IGd6aXA="}); err == nil {
		t.Error("got no error, want one")
	}
}
