package definition

import "github.com/kafkasync/kafkasync/source"

// Binlog is the part of a Table that only MySQL and MariaDB need. There, statements say which
// columns change, and the catalog later says into what.
type Binlog struct {
	// PrimaryKey holds the ids of the columns by which the server identifies rows.
	PrimaryKey []int `json:"primary_key,omitempty"`
	// UniqueKeys holds those of each other unique index. The id 0 stands for an expression.
	UniqueKeys [][]int `json:"unique_keys,omitempty"`

	// ReadAt is where the binlog ended when the catalog showed this definition. It is "" once the
	// stream has come that far.
	ReadAt source.Position `json:"read_at,omitempty"`

	// Unconfirmed is set from a statement until the catalog has shown the statement's result.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Restated lists the columns whose Type such statements may have changed.
	Restated []Restatement `json:"restated,omitempty"`
	// Added lists the ids of the columns that only such statements have shown.
	Added []int `json:"added,omitempty"`
	// Unseen lists those of Added that existed before, as a column that the user may not see does.
	Unseen []int `json:"unseen,omitempty"`
	// Unordered means that the order of the columns is unknown, because of such a column.
	Unordered bool `json:"unordered,omitempty"`
}

// Guess records what was assumed of a table because the server showed it, while the stream was
// behind. The binlog up to Until may show that the answer was too new.
type Guess struct {
	Until source.Position `json:"until"`

	// Layout means that the catalog has named all columns.
	Layout bool `json:"layout,omitempty"`
	// UniqueIndex means that it has also chosen a unique index as the key.
	UniqueIndex bool `json:"unique_index,omitempty"`
	// Completed lists the columns whose character set or labels it has supplied.
	Completed []string `json:"completed,omitempty"`
	// Published lists the columns that messages have carried, with types that were never stored.
	Published []string `json:"published,omitempty"`
	// Spared is the cause of a gap that was not recorded, because the table was empty.
	Spared string `json:"spared,omitempty"`
}

// Restatement is the type that a statement has given to a column.
type Restatement struct {
	Column int    `json:"column"`
	Type   string `json:"type"` // as the statement has it
	// Lenient means that values which do not fit the type were adjusted, instead of failing it.
	Lenient bool `json:"lenient,omitempty"`
	// Copied means that an online schema change has copied the rows, and left out duplicates.
	Copied bool `json:"copied,omitempty"`
}

// Revision is the definition that a table had in the transactions up to a position of the binlog.
type Revision struct {
	ID    string          `json:"id"`
	Until source.Position `json:"until"`
	Table *Table          `json:"-"` // nil if it is unknown
}
