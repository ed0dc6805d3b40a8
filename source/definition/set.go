package definition

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"reflect"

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

// NewSet returns an empty Set, whose Save replaces the stored definitions.
func NewSet(storage Storage) *Set {
	return &Set{storage: storage, tables: map[string]*Table{}, lists: map[string][]Column{}, unsaved: true}
}

// Load returns the stored definitions. There may be none.
func Load(storage Storage) (*Set, error) {
	s := &Set{storage: storage, tables: map[string]*Table{}, lists: map[string][]Column{}}
	if err := s.decode(storage.Definitions()); err != nil {
		return nil, fmt.Errorf("reading the stored table definitions: %w", err)
	}
	return s, nil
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

	t.Columns = s.shared(t.Columns)
	if !reflect.DeepEqual(s.tables[id], t) {
		s.tables[id] = t
		s.unsaved = true
	}
}

// shared returns the set's list that equals columns, which becomes that list if there is none.
func (s *Set) shared(columns []Column) []Column {
	key := listKey(columns)
	if _, known := s.lists[key]; !known {
		s.lists[key] = columns
	}
	return s.lists[key]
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

	parts := s.toParts()
	encoded, err := encode(parts)
	if err != nil {
		return fmt.Errorf("encoding the table definitions: %w", err)
	}
	if err := s.storage.SaveDefinitions(ctx, encoded); err != nil {
		return err
	}

	s.forgetListsNotIn(parts)
	s.unsaved = false
	return nil
}

func (s *Set) forgetListsNotIn(parts []*part) {
	used := map[*Column]bool{}
	for _, p := range parts {
		for _, columns := range p.Columns {
			used[firstOf(columns)] = true
		}
	}
	maps.DeleteFunc(s.lists, func(_ string, columns []Column) bool { return !used[firstOf(columns)] })
}

// listKey returns a text that two lists have in common only if they are equal.
func listKey(columns []Column) string {
	key, _ := json.Marshal(columns) // strings and numbers always have an encoding
	return string(key)
}
