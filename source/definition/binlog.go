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
