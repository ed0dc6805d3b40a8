package trace

import (
	"context"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// Catalog provides the metadata of one database to the analysis.
type Catalog interface {
	// Relation returns the table or view that a name in a query refers to, or nil if there is none.
	Relation(ctx context.Context, path []string) (*Relation, error)
	// Function describes all overloads of the named function or operator together. It returns the
	// zero Function if there is none.
	Function(ctx context.Context, name *sqltree.Token) (Function, error)
	// MayReturnInstant reports whether an overload of the named function, or a cast to the named
	// type, returns a value that is or has a point in time.
	MayReturnInstant(ctx context.Context, name string) (bool, error)
	// Explain returns the server's plan for l, a query that finds the documents affected by changed
	// rows. If the server rejects the query, the error wraps source.ErrLookupFailed.
	Explain(ctx context.Context, l *source.Lookup) ([]Access, error)
}

// Dialect holds the differences between the SQL dialects of the databases.
type Dialect struct {
	sqltree.Syntax

	FoldAliases bool // aliases are case-insensitive, as with MySQL's lower_case_table_names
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
	Name    string // as in change events; for a partition, the name of the partitioned table
	SQL     string // its own name, qualified and quoted
	Schema  string // the schema that the field SQL names
	Columns []Column
	View    string // the query of a view
	// Definition is the view's query as the server's catalog gives it, which may be spelled
	// differently from the View field. It goes into the hash that detects a changed view. If it is
	// empty, the View field is hashed instead.
	Definition string
	Revision   string // of a view: see source.Trace.Revision
	// Unlogged is "" unless the relation's changes are missing from the WAL or binlog. Then it
	// names the kind of relation, such as "a materialized view".
	Unlogged    string
	HiddenView  bool // a view whose query the user may not see
	Partitioned bool
	Children    []*Relation // all tables that inherit from it
	// PartitionSchemas are the schemas of its partitions.
	PartitionSchemas []string
	Cascades         []Cascade
	Indexes          [][]string // the columns of each index; "" for an expression
	// Identity lists the columns whose old values are in the WAL or binlog. If WholeRow is set, all
	// old values are. IdentityFix tells the user how to make the server log whole old rows.
	Identity    []string
	WholeRow    bool
	IdentityFix string
	IdentitySQL string // the statements in IdentityFix
	// IdentityAlternative returns a remark to append to IdentityFix, which tells how to log the old
	// values of only these further columns, or "" if that is impossible. It may be nil.
	IdentityAlternative func(columns []string) string
}

// Column is a column of a relation.
type Column struct {
	Name string
	// Type is the SQL type with which a changed row's value is passed to the query that finds the
	// affected documents (see Lookup.Types), or "" if the value cannot be passed.
	Type string
	// Family is the same for columns that compare values in the same way. For text it includes the
	// collation.
	Family string
	// Charset and Collation are set for text on MySQL.
	Charset, Collation string
	// Textual is true if the column may compare as a string, so that the result can depend on a
	// collation or on the other operand. It is false if the column always compares as a number, a
	// time or a UUID.
	Textual bool
	// Exact is set if equal values are identical. That is not so for a numeric (1.0, 1.00) or under
	// a case-insensitive collation.
	Exact   bool
	Bits    int  // for an integer, the number of bits in its largest value
	Enum    bool // MySQL: the column is a label or a number, depending on the other operand
	Prefix  bool // MySQL: an index needs a prefix length
	Instant bool // the value is or has a point in time, which the session's time zone converts
	NotNull bool
	Hidden  bool // SELECT * omits the column
	// LosesPadding is set for a ZEROFILL column if a changed row's value is passed without its
	// leading zeros.
	LosesPadding bool
	// ZeroIsNull is set for a NOT NULL date column on MySQL, where IS NULL matches the zero date.
	ZeroIsNull bool
	// Generated is the expression of a generated column that is missing from the WAL or binlog.
	Generated string
	// Overridden is set if a partition or a child table computes this generated column with a
	// different expression.
	Overridden bool
	// Computed is the expression of a generated column that is present in the WAL or binlog.
	Computed string
	// Definition holds anything else that affects how a value is formatted, such as enum labels.
	Definition string
	Revision   string // of the enum labels in its type: see source.Trace.Revision
}

// Cascade is a foreign key whose action changes rows without a binlog event.
type Cascade struct {
	Columns       []string
	Parent        string
	ParentColumns []string
	Deletes       bool // ON DELETE CASCADE; other actions change only the Columns
	Followed      bool // the config file lacks "cascades: off"
}

// Function describes the overloads of a function or an operator.
type Function struct {
	Aggregate    bool // or a window function
	SetReturning bool
	Volatile     bool     // the result can change for the same arguments, or nothing is known
	Bodies       []string // the source of the overloads written in SQL or a procedural language
	Revisions    []string // see source.Trace.Revision
}

// Access is a step of a query plan that reads a table. Either Table or Alias is set.
type Access struct {
	Table, Alias string
	Scanned      int64 // the estimated row count of a full table scan
	// Matched is the estimated row count of an index search for constants. In a join, that costs as
	// much as a scan of these rows.
	Matched int64
}

func (a Access) rowsRead() int64 { return max(a.Scanned, a.Matched) }
