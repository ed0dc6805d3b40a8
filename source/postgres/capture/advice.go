package capture

import (
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// adviseHowToUnblockUpdates returns the cheapest statement that makes UPDATE and DELETE work
// while the table or partition is in publication p.
func (p *Publication) adviseHowToUnblockUpdates(h catalog.Relation) faults.Fix {
	if h.Unsent == 's' && p.OID != 0 {
		return faults.Fix{Text: step.SQL(PublishGeneratedColumnsSQL(p.Name) + OtherPublicationsNote)}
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

// missingKeyFault returns the Fault for a table whose rule fails only for lack of a key, or nil.
// The advice changes the schema as little as it can, because the schema may be another project's:
// its later migrations would fail on a primary key that they do not expect.
func missingKeyFault(sel source.Selector, t *catalog.Table) *kafkasync.Fault {
	all := t.ColumnNames()
	if len(t.DefaultKey(sel)) > 0 || len(all) == 0 {
		return nil
	}

	x := t.NarrowestKeyIndex()
	key := all[:1]
	if x != nil {
		key = x.Columns
	}

	if !source.LacksOnlyKey(sel, t.Name, all, key) {
		return nil
	}

	what := t.Name + " has no primary key"
	switch {
	case x == nil:
		fix := faults.AdviseSkipping(sel, t.Name,
			"give the table such an index, and make that its replica identity (ALTER TABLE ... REPLICA IDENTITY USING INDEX ...); "+
				faults.PrimaryKeyCaveat)
		return fix.ToRetryableFault(what + ", and no unique index on NOT NULL columns").WithKind(faultkind.NoUniqueIndex)
	case slicesx.ContainsAll(t.IdentityColumns(), key): // another program may need REPLICA IDENTITY FULL
		fix := faults.AdviseSkipping(sel, t.Name, fmt.Sprintf("set key: %s in a rule for %s", quote.ConfigList(key), quote.Name(t.Name)))
		return fix.ToRetryableFault(what + ", and its rule names no key").WithKind(faultkind.NoKey)
	case t.Kind == 'p':
		fix := faults.AdviseSkipping(sel, t.Name, "give the table a primary key, because new partitions inherit no other replica identity")
		return fix.ToRetryableFault(what + ", and is partitioned").WithKind(faultkind.NoPartitionKey)
	}

	sql := fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY USING INDEX %s;", t.QuotedName(), server.QuoteName(x.Name))
	remark := " -- the index becomes the key, unless you set key: in the table's rule; or set skip: true there"
	if !source.NeedsDefaultKey(sel, t.Name) {
		remark = " " + quote.SQLComment("and set key: "+quote.ConfigList(key)+" in the table's rule")
	}
	return faults.SQLFix(sql, remark).ToRetryableFault(what + ", and its unique index is not its replica identity").
		WithKind(faultkind.IndexNotIdentity)
}

// adviseLogging returns the advice for a table that is unlogged, or has the unlogged partition h.
func adviseLogging(sel source.Selector, t *catalog.Table, h catalog.Relation) faults.Fix {
	if sel.IsCapturedOnlyByWildcard(t.Name) {
		return faults.AdviseSkipping(sel, t.Name, "make it logged (ALTER TABLE ... SET LOGGED), which writes it to the WAL once")
	}
	return faults.Fix{Text: step.SQL("ALTER TABLE " + h.QuotedName() + " SET LOGGED; -- writes the whole table to the WAL once; " +
		"or set skip: true in a rule for the table")}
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
