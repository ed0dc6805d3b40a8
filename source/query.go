package source

import (
	"context"
	"slices"
)

// Examiner is a source that can ask its database about a query.
type Examiner interface {
	// Examine returns what a query reads. It does not run the query.
	Examine(ctx context.Context, q Query) (*Reading, error)
}

// Reading is what a query reads to make one document, as its database tells it.
type Reading struct {
	// Uses has an entry for each time that the query, or a view in it, names a table. The first entry is none of those: it is the row for
	// which the document is made, and its columns are the key.
	Uses []Use
	// Equal are the columns that have to be equal for a row to count. The key of the first use equals the columns that return it.
	Equal  [][2]UsedColumn
	Tables map[string]*ReadTable // of the uses, by name
	// Scanned has the tables that the statement for one document reads as a whole, with an estimate of their rows.
	Scanned map[string]int64
	// Changing are the functions whose result changes although no row does, such as now().
	Changing []string
	// Opaque are the parts of which the database does not tell what they read, such as "the function public.price".
	Opaque []string
	Quote  string // around a name in the SQL of the database
}

// Read notes that a column is read.
func (r *Reading) Read(c UsedColumn) {
	if c.Use != Constant && !slices.Contains(r.Uses[c.Use].Columns, c.Name) {
		r.Uses[c.Use].Columns = append(r.Uses[c.Use].Columns, c.Name)
	}
}

// Join notes that two columns are read, and have to be equal.
func (r *Reading) Join(a, b UsedColumn) {
	r.Read(a)
	r.Read(b)
	r.Equal = append(r.Equal, [2]UsedColumn{a, b})
}

// Use is one place where a query names a table.
type Use struct {
	Table   string
	Columns []string // that are read, also those in Reading.Equal
	Whole   bool     // any column may be read, also one that is added later
}

// Constant is the Use of a UsedColumn that is a constant. Its Name is the value.
const Constant = -1

// UsedColumn is a column of one of Reading.Uses.
type UsedColumn struct {
	Use  int
	Name string
}

// ReadTable is what the catalog says about a table that a query reads.
type ReadTable struct {
	Partitioned bool
	PrimaryKey  []string
	Unique      [][]string // the columns of each unique index
	Indexes     [][]string // the columns of each index, also of the unique ones
	// Unlogged says what the table is, if the log has none of its changes: "a materialized view".
	Unlogged string
	// Cascades are the tables whose changes change rows of this one through a foreign key, without an entry in the log.
	Cascades []string
	// OldFix makes the log hold the whole old row of an update or delete; "" if it does. Until then it holds the columns Old.
	OldFix string
	Old    []string
}
