package capture

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// adviseHowToUnblockUpdates returns the cheapest statement that makes UPDATE and DELETE work
// while the table or partition is in publication p.
func (p *Publication) adviseHowToUnblockUpdates(h catalog.Relation) faults.Fix {
	if h.Unsent == 's' && p.OID != 0 {
		return faults.Fix{Text: PublishGeneratedColumnsSQL(p.Name) + OtherPublicationsNote}
	}
	return h.AdviseReplicaIdentity(nil)
}

// OtherPublicationsNote is appended to the advice to set publish_generated_columns. UPDATE and
// DELETE on the table keep failing until all of its publications have that option.
const OtherPublicationsNote = " -- repeat this for every other publication that includes the table"

// PublishGeneratedColumnsSQL returns the statement that makes a publication send stored generated
// columns.
func PublishGeneratedColumnsSQL(publication string) string {
	return fmt.Sprintf("ALTER PUBLICATION %s SET (publish_generated_columns = stored);", server.QuoteName(publication))
}

// adviseMissingPrimaryKey returns a statement that adds a primary key, if the table's rule fails
// without one and would work with one. Otherwise it returns "".
func adviseMissingPrimaryKey(sel source.Selector, t *catalog.Table) string {
	all := t.ColumnNames()
	if len(t.PrimaryKey()) > 0 || len(all) == 0 {
		return ""
	}

	_, without := sel.WantedColumns(t.Name, all, nil)
	if _, with := sel.WantedColumns(t.Name, all, all[:1]); with != nil || without == nil {
		return ""
	}
	return addPrimaryKeySQL(t, all)
}

// addPrimaryKeySQL returns the statement that gives a table a primary key: over the columns of a
// unique index if there is a suitable one, else over a new column.
func addPrimaryKeySQL(t *catalog.Table, all []string) string {
	for _, x := range t.Indexes {
		if x.Usable && x.NotNull {
			return fmt.Sprintf("ALTER TABLE %s ADD PRIMARY KEY (%s); %s", t.QuotedName(), server.QuoteNames(x.Columns),
				quote.SQLComment("or set key: "+quote.ConfigList(x.Columns)+" in the table's rule"))
		}
	}

	name := "id"
	for slices.Contains(all, name) {
		name = "row_" + name
	}
	return fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY; -- rewrites the table; or, "+
		"in the table's rule, list columns that identify a row under key, or set skip: true", t.QuotedName(), server.QuoteName(name))
}

// adviseEndingExclusion returns the statement that takes a table off the publication's EXCEPT list.
// The statement replaces the list, so it repeats the other tables.
func (p *Publication) adviseEndingExclusion(t *catalog.Table) faults.Fix {
	var others []string
	for _, m := range p.Excluded {
		if m.Table != t.OID {
			others = append(others, withOnlyKeyword(server.QuoteTable(m.Name)))
		}
	}

	sql := "ALTER PUBLICATION " + server.QuoteName(p.Name) + " SET ALL TABLES"
	if len(others) > 0 {
		sql += " EXCEPT (TABLE " + strings.Join(others, ", ") + ")"
	}
	return faults.SQLFix(sql+";", " -- run this as a superuser; or set skip: true in a rule for the table")
}

// removePublicationFiltersSQL returns the statements that re-add a table to the publication without
// a row filter or column list.
func removePublicationFiltersSQL(publication string, t *catalog.Table) string {
	return "BEGIN; " + dropAndAddToPublicationSQL(publication, t.QuotedName()) + " COMMIT;"
}

// dropAndAddToPublicationSQL returns the statements that remove a table from the publication and
// add it again. Run them in one transaction.
func dropAndAddToPublicationSQL(publication, quotedTable string) string {
	return fmt.Sprintf("ALTER PUBLICATION %s DROP TABLE %s; ALTER PUBLICATION %[1]s ADD TABLE %[2]s;", server.QuoteName(publication), withOnlyKeyword(quotedTable))
}
