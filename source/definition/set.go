package definition

import (
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Storage keeps an encoded Set. source.MigrationState implements it.
type Storage interface {
	Definitions() string
	SaveDefinitions(ctx context.Context, encoded string) error
}

// Set holds the definitions of a pipeline's tables, under ids that the source chooses. Tables with
// equal columns share one list, in memory and in Raft, so that thousands of tenants cost little. A
// Set is not safe for concurrent use.
type Set struct {
	// Position is how far the binlog had been read when the definitions were last saved.
	Position source.Position
	// History holds the latest definitions that the binlog has outdated, oldest first.
	History []Revision
	// Guesses holds what MySQL's rows have taken from the catalog, by table. Deleting one that no
	// longer matters needs no Save.
	Guesses map[string]*Guess

	storage Storage
	tables  map[string]*Table
	lists   map[string][]Column // by listKey
	// cascading is nil unless the pipeline watches cascades: see cascading.go.
	cascading map[string]bool
	unsaved   bool
}

// storedSet is the format in Raft, which holds it as gzipped JSON in base64.
type storedSet struct {
	Position source.Position         `json:"position,omitempty"`
	Columns  [][]Column              `json:"columns"`
	Tables   map[string]*storedTable `json:"tables"`
	History  []storedRevision        `json:"history,omitempty"`
	Guesses  map[string]*Guess       `json:"guesses,omitempty"`
	// Cascading is absent if cascades are not watched, and otherwise a list that may be empty.
	Cascading []string `json:"cascading,omitzero"`
}

type storedTable struct {
	Table
	ColumnList int `json:"columns"` // index in storedSet.Columns
}

type storedRevision struct {
	Revision
	Before *storedTable `json:"table,omitempty"`
}

// NewSet returns an empty Set, whose Save replaces the stored definitions.
func NewSet(storage Storage) *Set {
	return &Set{storage: storage, tables: map[string]*Table{}, lists: map[string][]Column{}, unsaved: true}
}

// Load returns the stored definitions. There may be none.
func Load(storage Storage) (*Set, error) {
	stored, err := decode(storage.Definitions())
	if err != nil {
		return nil, fmt.Errorf("reading the stored table definitions: %w", err)
	}

	s := &Set{Position: stored.Position, storage: storage, tables: make(map[string]*Table, len(stored.Tables)), lists: map[string][]Column{}}
	s.Guesses = stored.Guesses

	for _, columns := range stored.Columns {
		s.lists[listKey(columns)] = columns
	}
	if stored.Cascading != nil {
		s.cascading = slicesx.Set(stored.Cascading)
	}

	for id, t := range stored.Tables {
		if s.tables[id], err = stored.withColumns(id, t); err != nil {
			return nil, err
		}
	}

	for _, r := range stored.History {
		if r.Table, err = stored.withColumns(r.ID, r.Before); err != nil {
			return nil, err
		}
		s.History = append(s.History, r.Revision)
	}
	return s, nil
}

// withColumns returns the definition that t stands for. Both may be nil.
func (stored *storedSet) withColumns(id string, t *storedTable) (*Table, error) {
	if t == nil {
		return nil, nil
	}
	if t.ColumnList < 0 || t.ColumnList >= len(stored.Columns) {
		return nil, fmt.Errorf("reading the stored table definitions: the columns of table %s are missing", id)
	}

	t.Columns = stored.Columns[t.ColumnList]
	return &t.Table, nil
}

// Get returns a table's definition, or nil.
func (s *Set) Get(id string) *Table { return s.tables[id] }

// All returns the definitions with their ids, in no order.
func (s *Set) All() iter.Seq2[string, *Table] { return maps.All(s.tables) }

// IsUnsaved reports whether Save has something to store.
func (s *Set) IsUnsaved() bool { return s.unsaved }

// Put replaces a table's definition. The Set keeps t.
func (s *Set) Put(id string, t *Table) {
	for i := range t.Files {
		t.Files[i].Proof = NoProof
	}

	key := listKey(t.Columns)
	if shared, known := s.lists[key]; known {
		t.Columns = shared
	}
	s.lists[key] = t.Columns

	if !reflect.DeepEqual(s.tables[id], t) {
		s.tables[id] = t
		s.unsaved = true
	}
}

// PutGuess replaces a table's guess.
func (s *Set) PutGuess(id string, g *Guess) {
	if s.Guesses == nil {
		s.Guesses = map[string]*Guess{}
	}

	s.Guesses[id] = g
	s.unsaved = true
}

// DeleteFunc removes the definitions whose ids match.
func (s *Set) DeleteFunc(matches func(id string) bool) {
	before := len(s.tables)
	maps.DeleteFunc(s.tables, func(id string, _ *Table) bool { return matches(id) })
	s.unsaved = s.unsaved || len(s.tables) < before
}

// Save stores the definitions if they have changed. Store their gaps first: a crash between the two
// writes then repeats a gap, instead of losing it.
func (s *Set) Save(ctx context.Context) error {
	if !s.unsaved {
		return nil
	}

	stored := s.toStored()
	encoded, err := encode(stored)
	if err != nil {
		return fmt.Errorf("encoding the table definitions: %w", err)
	}
	if err := s.storage.SaveDefinitions(ctx, encoded); err != nil {
		return err
	}

	clear(s.lists) // forget those that no table has any more
	for _, columns := range stored.Columns {
		s.lists[listKey(columns)] = columns
	}

	s.unsaved = false
	return nil
}

func (s *Set) toStored() storedSet {
	stored := storedSet{Position: s.Position, Guesses: s.Guesses, Tables: make(map[string]*storedTable, len(s.tables))}
	stored.Cascading = s.CascadingTables()
	indexes := map[*Column]int{} // by the first column of a shared list

	shareColumns := func(t *Table) *storedTable {
		if t == nil {
			return nil
		}

		var first *Column
		if len(t.Columns) > 0 {
			first = &t.Columns[0]
		}

		if _, known := indexes[first]; !known {
			indexes[first] = len(stored.Columns)
			stored.Columns = append(stored.Columns, t.Columns)
		}
		return &storedTable{Table: *t, ColumnList: indexes[first]}
	}

	for _, id := range slices.Sorted(maps.Keys(s.tables)) {
		stored.Tables[id] = shareColumns(s.tables[id])
	}
	for _, r := range s.History {
		stored.History = append(stored.History, storedRevision{r, shareColumns(r.Table)})
	}
	return stored
}

// listKey returns a text that two lists have in common only if they are equal.
func listKey(columns []Column) string {
	key, _ := json.Marshal(columns) // strings and numbers always have an encoding
	return string(key)
}

func encode(stored storedSet) (string, error) {
	var text strings.Builder
	printable := base64.NewEncoder(base64.StdEncoding, &text)
	zipped := gzip.NewWriter(printable)

	err := errors.Join(json.NewEncoder(zipped).Encode(stored), zipped.Close(), printable.Close())
	return text.String(), err
}

func decode(text string) (stored storedSet, err error) {
	if text == "" {
		return stored, nil
	}

	unzipped, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(text)))
	if err != nil {
		return stored, err
	}
	err = json.NewDecoder(unzipped).Decode(&stored)
	return stored, err
}
