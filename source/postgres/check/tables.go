package check

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// checkTableRules compares the config file's table rules with the tables that exist.
func checkTableRules(ctx context.Context, c *checker) {
	var left []string
	for _, t := range c.tables {
		if !c.sel.Captures(t.Name) {
			left = append(left, t.Name)
		}
	}

	unmatched, err := c.publisher.FindMissingConfiguredTables(ctx, c.conn, catalog.Names(c.tables))
	if c.failed(finding.CapturedTables, err) {
		return
	}
	for _, u := range unmatched {
		c.reportFaultIfAny(u.ID, u.Fault)
	}

	if len(c.captured) > 0 {
		c.Okf(finding.CapturedTables, "%s captured", human.PluralizeWithoutCommas(len(c.captured), "table"))
	} else if len(unmatched) == 0 { // otherwise the cause was reported above
		c.failed(finding.CapturedTables, c.publisher.NoMatchingTablesFault())
	}

	if len(left) > 0 {
		c.Okf(finding.UncapturedTables, "not captured: %s", findings.JoinNames(left))
	}
}

// checkTables checks that each captured table can be published without breaking the application's
// UPDATE and DELETE statements.
func checkTables(c *checker) {
	p := cmp.Or(c.pub, &capture.Publication{Name: c.publisher.Name})

	for i := range c.captured {
		t := &c.captured[i]
		problems := c.publisher.TableProblems(p, t)

		// checkPublication advises adding the tables that have a replica identity already.
		if len(problems) == 1 && !t.HasUsableReplicaIdentity() && (c.pub != nil || c.advisesCreation) {
			problems[0].Fault = p.WithAddTableAdvice(problems[0].Fault, t)
		}

		for _, found := range append(problems, c.publisher.CheckPublicationFilters(p, t)...) {
			c.reportTableFault(found.ID, t, found.Fault)
		}

		checkForeignPartitions(c, t)
		checkKeyNotNull(c, t)
		checkTouchColumnsHaveOldValues(c, t)
		checkTrackedColumns(c, t)
		checkIgnoredColumnsHaveOldValues(c, t)
		checkTouchFilterHasOldRow(c, t)
		checkPartitionedTableHasKey(c, t)
	}

	// The publication may contain tables that no table rule captures.
	uncaptured := slicesx.Filter(c.tables, func(t catalog.Table) bool { return !c.sel.Captures(t.Name) })
	for _, t := range slices.Concat(uncaptured, c.publishedPartitions) {
		if c.isInPublication(&t) && !t.HasUsableReplicaIdentity() {
			c.reportTableFault(finding.ReplicaIdentity, &t, c.publisher.UpdatesAndDeletesFailFault(c.pub, &t))
		}
	}

	hintIfPostgres18BreaksDML(c)

	c.Okf(finding.RuleColumns, "the tables have the columns that the rules require")
	c.Okf(finding.ReplicaIdentity, "the tables have a replica identity")
	c.Okf(finding.IdentityKey, "each table's replica identity includes its key columns")
	c.Okf(finding.WALColumns, "the WAL contains the columns that the rules require")
	c.Okf(finding.TableKind, "the tables are WAL-logged")
}

// reportTableFault reports a fault with its risk, which depends on whether the table is already
// published. A table's problem does not keep the pipeline from starting, as long as another table
// can be published.
func (c *checker) reportTableFault(id string, t *catalog.Table, f *kafkasync.Fault) {
	switch {
	case c.isInPublication(t) && !t.HasUsableReplicaIdentity():
		f.Risk = "the application's UPDATE and DELETE statements fail, because the table is in publication " + c.pub.Name
	case f.Risk != "":
	case c.isInPublication(t) && !t.Distributed && c.slot != nil && !c.opts.Backfill:
		f.Risk = "the pipeline stops at the next change to the table"
	default:
		f.Risk = "the table's changes are not published until this is fixed"
	}

	c.ReportTableFailure(id, t.Name, f, func(fix string) string { return faults.InsertPipelineName(fix, c.opts.Pipeline) })
}

// checkForeignPartitions warns about partitions that are foreign tables. The other partitions are
// still published.
func checkForeignPartitions(c *checker, t *catalog.Table) {
	for _, h := range t.Leaves {
		if h.Kind == 'f' {
			c.Warnf(finding.TableKind, "the partition's changes are in another server's WAL, and are not published",
				fmt.Sprintf("ALTER TABLE %s DETACH PARTITION %s;", t.QuotedName(), h.QuotedName()),
				"the partition %s of %s is a foreign table", findings.Table(h.Name), t.Name)
		}
	}
}

// hintIfPostgres18BreaksDML gives a hint about tables whose UPDATE and DELETE will fail after an
// upgrade to Postgres 18 (see catalog.Relation.Unsent).
func hintIfPostgres18BreaksDML(c *checker) {
	var names []string
	for _, t := range c.tables {
		generated := slices.ContainsFunc(t.Columns, func(a catalog.Column) bool { return a.Generated != 0 })
		whole := slices.ContainsFunc(t.LeafPartitionsOrSelf(), func(h catalog.Relation) bool { return h.Identity == 'f' })
		if generated && whole && (c.sel.Captures(t.Name) || c.isInPublication(&t)) {
			names = append(names, t.Name)
		}
	}

	if len(names) > 0 && c.server.Version < 180000 {
		c.Hintf(finding.ReplicaIdentity,
			"in Postgres 18 and later, the application's UPDATE and DELETE statements fail if such a table is published without "+
				"its generated columns",
			"after you upgrade to Postgres 18, run this before you start the application: "+capture.PublishGeneratedColumnsSQL(c.publisher.Name)+capture.OtherPublicationsNote,
			"tables with REPLICA IDENTITY FULL and a generated column: %s", findings.JoinNames(names))
	}
}

func (c *checker) isInPublication(t *catalog.Table) bool {
	return c.pub != nil && c.pub.IncludesTable(t)
}

// checkKeyNotNull checks that the key columns are NOT NULL. The pipeline starts with a nullable
// key, but stops at the first row whose key is NULL.
func checkKeyNotNull(c *checker, t *catalog.Table) {
	for _, a := range t.NullableColumns(t.MessageKey(c.sel)) {
		c.Errorf(finding.IdentityKey, "a row without a key cannot be published", t.EnforceNotNullSQL(a),
			"the key column %q of %s may be NULL", a.Name, findings.Table(t.Name))
	}
}

// checkTouchColumnsHaveOldValues checks that the WAL contains the old values of the columns that
// reference parent rows. Touches need these values to find the parent rows
// to republish.
func checkTouchColumnsHaveOldValues(c *checker, t *catalog.Table) {
	columns := c.sel.ColumnsReferencingParents(t.Name)
	if len(columns) > 0 {
		c.Okf(finding.TouchOldValues, "the replica identities include the columns that the touches settings require")
	}

	for _, h := range t.LeafPartitionsOrSelf() {
		missing := slicesx.WithoutFunc(columns, h.InReplicaIdentity)
		if len(missing) > 0 && h.ReplicaIdentityProblem() == "" {
			c.ErrorWithSQLFixf(finding.TouchOldValues,
				"when a row is updated or deleted, kafkasync cannot identify its related rows, "+
					"and resends all rows of the related tables instead",
				h.AdviseReplicaIdentity(slices.Concat(t.MessageKey(c.sel), columns)),
				"the replica identity of %s lacks %s, which the touches setting of the table's rule requires", findings.Table(h.Name), strings.Join(missing, ", "))
		}
	}
}

// checkTrackedColumns checks that the WAL shows each change of the columns under `track`.
func checkTrackedColumns(c *checker, t *catalog.Table) {
	if len(c.sel.TrackedColumns(t.Name)) == 0 {
		return
	}

	if fault := c.publisher.TrackingFault(c.pub, t); fault != nil {
		c.reportTableFault(finding.TrackedColumns, t, fault)
	}
	c.Okf(finding.TrackedColumns, "the WAL contains the old values of the tracked columns")
}

// checkIgnoredColumnsHaveOldValues checks that the WAL contains the full old row, which the
// `ignore` setting needs.
func checkIgnoredColumnsHaveOldValues(c *checker, t *catalog.Table) {
	ignored := c.sel.IgnoredColumns(t.Name, t.DefaultKey(c.sel))
	if !slices.ContainsFunc(t.Columns, func(a catalog.Column) bool { return slices.Contains(ignored, a.Name) }) {
		return
	}
	c.Okf(finding.IgnoreOldValues, "the WAL contains the old row values that the table rules' ignore lists require")
	warnOfMissingOldRow(c, t, "ignore", "the rule's ignore list has no effect: updates that change only these columns are still published",
		"changed only the ignored columns ("+strings.Join(ignored, ", ")+")")
}

// checkTouchFilterHasOldRow checks that the WAL contains the full old row if the table's rule
// sets `touches[].changed`. That setting limits touches to updates of certain columns, so the old
// and new values must be compared.
func checkTouchFilterHasOldRow(c *checker, t *catalog.Table) {
	compared := c.sel.ColumnsNeedingOldValue(t.Name)
	if len(compared) == 0 {
		return
	}

	c.Okf(finding.IgnoreOldValues, "the WAL contains the old row values that the changed settings under touches require")
	warnOfMissingOldRow(c, t, "changed", "the rule's touches[].changed setting has no effect: every update resends the related rows",
		"has changed "+strings.Join(compared, ", "))
}

// warnOfMissingOldRow warns of each partition whose old rows are not in the WAL, although an option
// of the rule needs them.
func warnOfMissingOldRow(c *checker, t *catalog.Table, option, risk, unknown string) {
	for _, h := range t.LeafPartitionsOrSelf() {
		if h.Identity != 'f' {
			c.WarnWithSQLFixf(finding.IgnoreOldValues, risk, h.AdviseLoggingFullOldRows(option),
				"the WAL does not show whether an update of %s %s", findings.Table(h.Name), unknown)
		}
	}
}

// checkPartitionedTableHasKey gives a hint if a partitioned table has no primary key. New
// partitions then inherit none, so each must be created with its own primary key.
//
// It also warns if the parent table has no replica identity on Postgres before 14.6. There, an
// UPDATE or DELETE fails if its WHERE clause rules out every partition.
func checkPartitionedTableHasKey(c *checker, t *catalog.Table) {
	if t.Kind == 'p' && t.ReplicaIdentityProblem() != "" && c.server.Version < 140006 {
		c.Warnf(finding.ReplicaIdentity,
			"while the table is published, an UPDATE or DELETE that matches no partition fails with an error instead "+
				"of affecting zero rows",
			"update Postgres 14 to its latest minor release", "%s has no replica identity of its own; only its partitions do", findings.Table(t.Name))
	}

	if t.Kind == 'p' && len(t.PrimaryKey()) == 0 {
		c.Hintf(finding.ReplicaIdentity,
			"if a partition is created without a key, the application's UPDATEs and DELETEs on it fail for a few seconds. "+
				"Then kafkasync removes the whole table from the publication and records a gap (missed changes)",
			"create each partition with its key: CREATE TABLE ... PARTITION OF "+t.QuotedName()+" (PRIMARY KEY (...)) ...",
			"the partitioned table %s has no primary key for new partitions to inherit", findings.Table(t.Name))
	}
}

// checkHypertables warns about each rule that gets no messages, because its table is a hypertable.
func checkHypertables(ctx context.Context, c *checker) {
	found, err := c.publisher.FindRulesForHypertables(ctx, c.conn)
	if c.failed(finding.TableKind, err) {
		return
	}

	for _, table := range slices.Sorted(maps.Keys(found)) {
		c.WarnOfFault(finding.TableKind, table, found[table].Risk, found[table])
	}
}

// checkPublication checks that the publication includes all changes of the captured tables, or that
// the pipeline can extend it.
func checkPublication(c *checker) {
	// A suggested CREATE or ALTER PUBLICATION also lists tables whose rule has an error, so that
	// the operator need not alter the publication again after correcting the config file.
	publishable := slicesx.Filter(c.captured, func(t catalog.Table) bool {
		return t.HasUsableReplicaIdentity() && !t.IsUnlogged() && !t.Distributed
	})

	name := c.publisher.Name
	p := c.pub

	switch {
	case p == nil && c.slot != nil && !c.adoptsSlot:
		c.failed(finding.Publication, capture.MissingPublicationError(name))
		return
	case p == nil && len(publishable) == 0:
		return // reported by checkTableRules and checkTables
	case p == nil:
		c.advisesCreation = c.reportFaultIfAny(finding.Publication, c.publisher.RequireCreatePrivilege(c.server.Creates, publishable))
		c.Okf(finding.Publication, "publication %s will be created", name)
		return
	}

	// checkTables reports a table that FOR ALL TABLES excludes.
	missing := slices.DeleteFunc(publishable, func(t catalog.Table) bool { return p.AllTables || p.IncludesTable(&t) })
	if len(missing) == 0 {
		c.Okf(finding.PublishedTables, "publication %s includes the captured tables", name)
	} else if !c.reportFaultIfAny(finding.PublishedTables, p.RequirePermissionToAddTables(missing)) {
		c.Okf(finding.PublishedTables,
			"publication %s lacks %s, which kafkasync will add", name, findings.JoinNames(catalog.Names(missing)))
	}

	for _, found := range p.Problems() {
		c.reportFaultIfAny(found.ID, found.Fault)
	}

	c.Okf(finding.Publication, "publication %s includes all operations", name)
	c.Okf(finding.PublicationFilters, "the publication does not filter out any required columns or rows")
	c.Okf(finding.PartitionRoot, "partitions are published under the name of their parent table")
}

// ownersSQL returns the owners of tables, and whether they are superusers.
const ownersSQL = `SELECT DISTINCT r.rolname::text, r.rolsuper FROM pg_class c JOIN pg_roles r ON r.oid = c.relowner WHERE c.oid = ANY($1::oid[]) ORDER BY 1`

// hintIfCannotPublishNewTables gives a hint if the role will be unable to add future tables to the
// publication. It never advises membership in a superuser role, which would grant superuser access.
func hintIfCannotPublishNewTables(ctx context.Context, c *checker) {
	p := c.pub
	role := server.QuoteName(c.server.Role)
	if p == nil || p.AllTables || len(p.Schemas) > 0 || p.CanAddTables(c.captured) {
		return
	}

	var fixes []string
	if !p.Owned {
		fixes = append(fixes, fmt.Sprintf("GRANT CREATE ON DATABASE %s TO %s; ALTER PUBLICATION %s OWNER TO %[2]s;", server.QuoteName(c.server.Database), role, server.QuoteName(p.Name)))
	}

	var (
		owner     string
		superuser bool
	)
	remark := "-- note that members of the owner role can also alter and drop the tables"
	rows, _ := c.conn.Query(ctx, ownersSQL, catalog.OIDs(capture.TablesNotOwned(c.captured)))

	// ForEachRow also returns the error of Query.
	_, err := pgx.ForEachRow(rows, []any{&owner, &superuser}, func() error {
		if superuser {
			remark = quote.SQLComment("a superuser owns some of the tables: transfer those to a non-superuser role, " +
				"and make " + role + " a member of that role; members can alter and drop the tables")
		} else {
			fixes = append(fixes, fmt.Sprintf("GRANT %s TO %s;", server.QuoteName(owner), role))
		}
		return nil
	})
	if c.failed(finding.NewTables, server.Classify(err, "querying the owners of the tables")) {
		return
	}

	c.Hintf(finding.NewTables, "a new table is not published until an administrator adds "+
		"it to the publication", strings.Join(append(fixes, remark), " "),
		"role %s is not allowed to add tables to publication %s", c.server.Role, p.Name)
}
