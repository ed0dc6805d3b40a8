package trace

import (
	"context"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// Catalog answers the questions of the analysis about one database.
type Catalog interface {
	// Relation returns the table or view that a name in a query stands for; nil if there is none.
	Relation(ctx context.Context, path []string) (*Relation, error)
	// Function describes all functions or operators of a name together; the zero Function if there is none.
	Function(ctx context.Context, name *sqltree.Token) (Function, error)
	// Explain plans a lookup. If the server refuses it, source.ErrLookupFailed is in the chain of the error.
	Explain(ctx context.Context, l *source.Lookup) ([]Access, error)
}

// Dialect holds what differs between the databases' SQL.
type Dialect struct {
	sqltree.Syntax

	FoldAliases bool // MySQL with lower_case_table_names: aliases are compared without regard to case
}

// Quote returns a name as SQL.
func (d Dialect) Quote(name string) string {
	quote := `"`
	if d.MySQL {
		quote = "`"
	}
	return quote + strings.ReplaceAll(name, quote, quote+quote) + quote
}

func (d Dialect) sameColumn(a, b string) bool { return a == b || d.MySQL && strings.EqualFold(a, b) }

func (d Dialect) hasColumn(names []string, name string) bool {
	return slices.ContainsFunc(names, func(other string) bool { return d.sameColumn(other, name) })
}

func (d Dialect) sameAlias(a, b string) bool {
	return a == b || d.FoldAliases && strings.EqualFold(a, b)
}

// Relation is a table or a view.
type Relation struct {
	Name    string // under which the log has its changes: for a partition, that of the partitioned table
	SQL     string // its own name, qualified and quoted
	Schema  string // the schema in SQL
	Columns []Column
	View    string // the query of a view
	// Definition replaces View in the fingerprint, if it is set.
	Definition string
	// Unlogged says what the relation is, if the log lacks changes of it: "a materialized view".
	Unlogged    string
	Partitioned bool
	Children    []*Relation // all tables that inherit from it
	Cascades    []Cascade
	Indexes     [][]string // the columns of each index; "" for an expression
	// Identity has the columns whose old values are in the log, unless that is the whole row. IdentityFix makes it the whole row.
	Identity    []string
	WholeRow    bool
	IdentityFix string
}

// Column is a column of a relation.
type Column struct {
	Name string
	// Type is for Lookup.Types; "" if a value from the log cannot be passed to a lookup.
	Type string
	// Family is the same for columns that compare values in the same way. For text it includes the collation.
	Family string
	// Textual is set unless the column compares as a number, a time or a UUID, whatever the other operand is.
	Textual bool
	// Exact is set if equal values are identical. They are not in a numeric (1.0, 1.00) or under a case-insensitive collation.
	Exact   bool
	Bits    int  // of the largest value of an integer
	Enum    bool // MySQL: the column is a label or a number, depending on the other operand
	Prefix  bool // MySQL: an index needs a prefix length
	NotNull bool
	Hidden  bool // * leaves it out
	// ZeroIsNull is set for a NOT NULL date of MySQL, for which IS NULL matches the zero date.
	ZeroIsNull bool
	// Generated is the expression of a generated column that the log lacks.
	Generated string
	// Overridden is set if a partition or a child table has another expression than Generated.
	Overridden bool
	// Computed is the expression of a generated column that the log has.
	Computed string
	// Definition has whatever else decides how a value is printed, such as the labels of an enum.
	Definition string
}

// Cascade is a foreign key whose action changes rows without an entry in the log.
type Cascade struct {
	Columns       []string
	Parent        string
	ParentColumns []string
	Deletes       bool // ON DELETE CASCADE; other actions change only the Columns
}

// Function describes the overloads of a function or an operator.
type Function struct {
	Aggregate    bool // or a window function
	SetReturning bool
	Volatile     bool     // its result can change although its arguments do not, or nothing is known about it
	Bodies       []string // the source of those that are written in SQL or its procedural language
}

// Access is a step of a plan that reads a table. Either Table or Alias is set.
type Access struct {
	Table, Alias string
	Scanned      int64 // the estimated rows, if the whole table is read
}
