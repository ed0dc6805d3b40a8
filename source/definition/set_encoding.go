package definition

import (
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// The average sizes of a part. A hash decides where one ends, so that a new table moves no other
// table into another part.
const (
	listsPerPart     = 8
	tablesPerPart    = 256
	revisionsPerPart = 8
)

// part is one line of an encoded Set, as gzipped JSON in base64. DDL changes only a few lines, and
// the Raft log gets only those.
type part struct {
	Position source.Position         `json:"position,omitempty"`
	Columns  [][]Column              `json:"columns,omitempty"`
	Tables   map[string]*storedTable `json:"tables,omitempty"`
	History  []storedRevision        `json:"history,omitempty"`
	Guesses  map[string]*Guess       `json:"guesses,omitempty"`
	// Cascading is absent in all parts if cascades are not watched. The list may be empty.
	Cascading []string `json:"cascading,omitzero"`
}

type storedTable struct {
	Table
	ColumnList int `json:"columns"` // index in part.Columns
}

type storedRevision struct {
	Revision
	Before *storedTable `json:"table,omitempty"`
}

// toParts returns the stored form of the set.
func (s *Set) toParts() []*part {
	fixed := []*part{{Position: s.Position, Guesses: s.Guesses}, {Cascading: s.CascadingTables()}}
	return slices.Concat(fixed, s.partsOfTables(), s.partsOfHistory())
}

// partsOfTables keeps the tables with equal columns together, so that few parts repeat a list.
func (s *Set) partsOfTables() (parts []*part) {
	listHashes := make(map[*Column]uint32, len(s.lists))
	for key, columns := range s.lists {
		listHashes[firstOf(columns)] = hashOf(key)
	}
	listOf := func(id string) uint32 { return listHashes[firstOf(s.tables[id].Columns)] }

	ids := slices.SortedFunc(maps.Keys(s.tables), func(a, b string) int {
		return cmp.Or(cmp.Compare(listOf(a), listOf(b)), cmp.Compare(a, b))
	})

	for i, id := range ids {
		if i == 0 || hashOf(id)%tablesPerPart == 0 || listOf(id) != listOf(ids[i-1]) && listOf(id)%listsPerPart == 0 {
			parts = append(parts, &part{Tables: map[string]*storedTable{}})
		}

		last := parts[len(parts)-1]
		last.Tables[id] = last.shareColumns(s.tables[id])
	}
	return parts
}

func (s *Set) partsOfHistory() (parts []*part) {
	for i, r := range s.History {
		if i == 0 || hashOf(r.ID+string(r.Until))%revisionsPerPart == 0 {
			parts = append(parts, &part{})
		}

		last := parts[len(parts)-1]
		last.History = append(last.History, storedRevision{r, last.shareColumns(r.Table)})
	}
	return parts
}

func hashOf(text string) uint32 { return crc32.ChecksumIEEE([]byte(text)) }

// firstOf identifies a shared list.
func firstOf(columns []Column) *Column {
	if len(columns) == 0 {
		return nil
	}
	return &columns[0]
}

// shareColumns returns the stored form of t, and adds its columns to the part. Both may be nil.
func (p *part) shareColumns(t *Table) *storedTable {
	if t == nil {
		return nil
	}

	at := slices.IndexFunc(p.Columns, func(list []Column) bool { return slicesx.Identical(list, t.Columns) })
	if at < 0 {
		at = len(p.Columns)
		p.Columns = append(p.Columns, t.Columns)
	}
	return &storedTable{Table: *t, ColumnList: at}
}

// addPart adds the contents of a stored part to the set.
func (s *Set) addPart(p *part) (err error) {
	s.Position = cmp.Or(s.Position, p.Position)
	if p.Guesses != nil {
		s.Guesses = p.Guesses
	}
	if p.Cascading != nil {
		s.cascading = slicesx.Set(p.Cascading)
	}

	for i, columns := range p.Columns {
		p.Columns[i] = s.shared(columns)
	}

	for id, t := range p.Tables {
		if s.tables[id], err = p.withColumns(id, t); err != nil {
			return err
		}
	}

	for _, r := range p.History {
		if r.Table, err = p.withColumns(r.ID, r.Before); err != nil {
			return err
		}
		s.History = append(s.History, r.Revision)
	}
	return nil
}

// withColumns returns the definition that t stands for. Both may be nil.
func (p *part) withColumns(id string, t *storedTable) (*Table, error) {
	if t == nil {
		return nil, nil
	}
	if t.ColumnList < 0 || t.ColumnList >= len(p.Columns) {
		return nil, fmt.Errorf("the columns of table %s are missing", id)
	}

	t.Columns = p.Columns[t.ColumnList]
	return &t.Table, nil
}

func encode(parts []*part) (string, error) {
	var text strings.Builder
	zipped := gzip.NewWriter(nil)

	for _, p := range parts {
		printable := base64.NewEncoder(base64.StdEncoding, &text)
		zipped.Reset(printable)
		if err := errors.Join(json.NewEncoder(zipped).Encode(p), zipped.Close(), printable.Close()); err != nil {
			return "", err
		}
		text.WriteByte('\n')
	}
	return text.String(), nil
}

// decode adds the contents of an encoded set.
func (s *Set) decode(text string) error {
	for line := range strings.Lines(text) {
		unzipped, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(line)))
		if err != nil {
			return err
		}

		var p part
		if err := json.NewDecoder(unzipped).Decode(&p); err != nil {
			return err
		}
		if err := s.addPart(&p); err != nil {
			return err
		}
	}
	return nil
}
