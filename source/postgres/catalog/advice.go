package catalog

import (
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// AdviseReplicaIdentity returns the cheapest statement that adds the columns to the replica
// identity of the table or partition. If columns is empty, any usable replica identity will do.
func (r *Relation) AdviseReplicaIdentity(columns []string) faults.Fix {
	if fix := r.adviseReplicaIdentityIndex(columns); fix.SQL != "" {
		return fix
	}

	if r.UnsentIfFull {
		with := "a primary key"
		if len(columns) > 0 {
			with = "a unique index over " + quote.Names(columns) + " (all NOT NULL), and set REPLICA IDENTITY USING INDEX to that index"
		}
		return faults.Fix{Text: step.Prose("give " + quote.Name(r.Name) + " " + with + "; do not use REPLICA IDENTITY FULL: " + fullIdentityWarning)}
	}

	if r.PrimaryKey() != nil {
		return r.AdviseReplicaIdentityFull()
	}
	return r.AdviseReplicaIdentityFull().Append("; adding a primary key instead would generate less WAL")
}

// fullIdentityWarning is the warning for a table on which REPLICA IDENTITY FULL may break UPDATE
// and DELETE (see Relation.UnsentIfFull).
const fullIdentityWarning = "it makes the application's UPDATE and DELETE fail if a publication of the table has a column list or " +
	"omits a generated column"

// AdviseReplicaIdentityFull returns the statement that logs the whole old row.
func (r *Relation) AdviseReplicaIdentityFull() faults.Fix {
	return faults.SQLFix("ALTER TABLE "+r.QuotedName()+" REPLICA IDENTITY FULL;", " -- writes the full old row to the WAL")
}

// adviseReplicaIdentityIndex returns the statement that makes an existing index with these columns
// the replica identity, or the zero Fix if no index fits.
func (r *Relation) adviseReplicaIdentityIndex(columns []string) faults.Fix {
	alter := "ALTER TABLE " + r.QuotedName() + " REPLICA IDENTITY "
	fits := func(x Index) bool {
		return x.Usable && slicesx.ContainsAll(x.Columns, columns) && (!r.UnsentIfFull || !x.Generated)
	}

	for _, x := range r.Indexes {
		if x.Primary && fits(x) {
			return faults.SQLFix(alter+"DEFAULT;", "")
		}
	}

	for _, x := range r.Indexes {
		if x.NotNull && fits(x) {
			fix := faults.SQLFix(alter+"USING INDEX "+server.QuoteName(x.Name)+";", "")
			if r.UnsentIfFull {
				fix = fix.Append(" -- if a publication has a column list, the list must include the replica identity's columns")
			}
			return fix
		}
	}
	return faults.Fix{}
}

// AdviseLoggingFullOldRows returns the advice for a table whose config rule uses the option
// `ignore` or `changed`. These options need the full old row in the WAL. The advice is to remove
// the option or, where that is safe, to set REPLICA IDENTITY FULL.
func (r *Relation) AdviseLoggingFullOldRows(option string) faults.Fix {
	or := "remove " + option + " from the rule"
	if r.UnsentIfFull {
		return faults.Fix{Text: step.Prose(or + "; do not use REPLICA IDENTITY FULL: " + fullIdentityWarning)}
	}
	return r.AdviseReplicaIdentityFull().Append("; or " + or)
}

// AdviseIndexInsteadOfFull returns a remark for the advice to set REPLICA IDENTITY FULL. It holds
// the statements of identityIndexStatements, and is "" if there are none.
func (t *Table) AdviseIndexInsteadOfFull(columns []string) string {
	statements := t.identityIndexStatements(columns)
	if len(statements) == 0 {
		return ""
	}
	return ", and prevents REPACK (CONCURRENTLY) on Postgres 19; an index avoids both: " + strings.Join(statements, " ")
}

// AdviseIdentityIndex returns the statements of identityIndexStatements, or the zero Fix. It
// creates no index on a type whose values are often too large for one.
func (t *Table) AdviseIdentityIndex(columns []string) faults.Fix {
	statements := t.identityIndexStatements(columns)
	if len(statements) < 2 {
		return faults.SQLFix(server.JoinStatements(statements), "")
	}

	added := slicesx.Filter(t.Columns, func(a Column) bool { return slices.Contains(columns, a.Name) && !t.InReplicaIdentity(a.Name) })
	if !slicesx.All(added, Column.suitsIndex) {
		return faults.Fix{}
	}
	return faults.SQLFix(server.JoinStatements(statements), " -- an index refuses values above 2,700 bytes; for those, use REPLICA IDENTITY FULL")
}

func (a Column) suitsIndex() bool {
	switch a.TypeOID {
	case pgtype.BoolOID, pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.NumericOID, pgtype.Float4OID, pgtype.Float8OID,
		pgtype.TextOID, pgtype.VarcharOID, pgtype.BPCharOID, pgtype.UUIDOID, pgtype.DateOID, pgtype.TimestampOID, pgtype.TimestamptzOID:
		return true
	}
	return a.IsEnum
}

// identityIndexStatements returns the statements that add only the given columns to the replica
// identity. It returns nil if no index can do that, and for a partitioned table, whose future
// partitions would each need the statements.
func (t *Table) identityIndexStatements(columns []string) []string {
	current := t.ReplicaIdentityIndex()
	if current == nil || t.Kind == 'p' {
		return nil
	}

	columns = slices.Concat(current.Columns, slicesx.Without(columns, current.Columns...))
	eligible := slicesx.Filter(t.Columns, func(a Column) bool {
		return a.NotNull && a.Generated == 0 && slices.Contains(columns, a.Name)
	})
	if len(eligible) < len(columns) {
		return nil
	}

	if existing := t.adviseReplicaIdentityIndex(columns).SQL; existing != "" {
		return []string{existing}
	}

	name := server.QuoteName(t.Rel + "_" + strings.Join(columns, "_") + "_key")
	return []string{
		fmt.Sprintf("CREATE UNIQUE INDEX CONCURRENTLY %s ON %s (%s);", name, t.QuotedName(), server.QuoteNames(columns)),
		fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY USING INDEX %s;", t.QuotedName(), name),
	}
}
