package capture

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// unpublishUnneededTables removes from the publication the tables that were added only for a
// store's query and that no store needs any more. The user did not ask to publish these tables, and
// so would not remove them.
func (pb *Publisher) unpublishUnneededTables(ctx context.Context, conn *pgx.Conn, p *Publication, log *slog.Logger) {
	// The captured tables would lack a member that still waits for older transactions.
	for _, m := range p.Members {
		if pb.selector.IsNoLongerNeededByStores(m.Name) {
			pb.unpublishUnneededTable(ctx, conn, p, m.Name, log)
		}
	}
}

// unpublishUnneededTable removes a member from the publication. It stays if another program may use
// the publication, or if the statement fails. The cost is that the server keeps decoding its rows.
func (pb *Publisher) unpublishUnneededTable(ctx context.Context, conn *pgx.Conn, p *Publication, table string, log *slog.Logger) {
	var foreign bool
	var slots []string
	err := conn.QueryRow(ctx, publicationUsersSQL, p.Name).Scan(&foreign, &slots)
	if err == nil && !foreign && !slices.ContainsFunc(slots, func(slot string) bool { return slot != pb.slot }) {
		err = execPublicationDDL(ctx, conn, dropFromPublicationSQL(p.Name, server.QuoteTable(table)))
	}

	if err != nil {
		log.InfoContext(ctx, "a table could not be removed from the publication, although nothing needs it there", "table", table, "err", err)
	}
}

func dropFromPublicationSQL(publication, quoted string) string {
	return fmt.Sprintf("ALTER PUBLICATION %s DROP TABLE %s;", server.QuoteName(publication), withOnlyKeyword(quoted))
}

// tablesToExamine returns the OIDs of the configured or published tables whose definitions must be
// read. It omits those that have neither changed nor left anything to do, so that a new table does
// not cost a look at thousands of others.
func (tr *Tracker) tablesToExamine(inv *tableInventory) (oids []uint32) {
	unchanged := slicesx.Set(tr.comparedTables)

	var captured map[string]bool
	if len(unchanged) > 0 {
		captured = capturedTableMembershipIDs(tr.memory.CapturedTables())
	}

	for _, e := range inv.entries {
		configured := tr.selector.Captures(e.Name)
		// A renamed table can lose its topic to a new table, without changing itself.
		settled := unchanged[e] && tr.problems[e.Name] == nil && tr.originalNames[e.OID] == "" && (captured[e.Membership] || !configured)

		if !settled && (configured || e.Published) {
			oids = append(oids, e.OID)
		}
	}
	return oids
}

// protectApplication unpublishes each of the examined tables whose UPDATE and DELETE fail while it
// is published. It starts a new list of problems, and returns the configured ones among the tables.
func (tr *Tracker) protectApplication(ctx context.Context, conn *pgx.Conn, inv *tableInventory, examined []uint32) ([]catalog.Table, error) {
	all, err := catalog.ListByOID(ctx, conn, examined)
	if err != nil {
		return nil, err
	}
	inv.publication.AllowPublishedGeneratedColumns(all)

	partitions, err := inv.publication.ListPartitionsAmongMembers(ctx, conn, inv.hasTable)
	if err != nil {
		return nil, err
	}

	// No rule matches a partition, and as a member it could not be made unlogged or lose its key.
	for i := range partitions {
		if t := &partitions[i]; t.HasUsableReplicaIdentity() {
			tr.publisher.unpublishUnneededTable(ctx, conn, inv.publication, t.Name, tr.log)
		}
	}

	clear(tr.problems)
	failing := slicesx.Filter(slices.Concat(all, partitions), func(t catalog.Table) bool {
		return inv.publication != nil && inv.publication.IncludesTable(&t) && !t.HasUsableReplicaIdentity()
	})
	err = tr.unpublishTablesWithFailingDML(ctx, conn, inv, failing)

	return slicesx.Filter(all, func(t catalog.Table) bool { return tr.selector.Captures(t.Name) }), err
}

// ListPartitionsAmongMembers returns the members that are partitions, such as a captured table that
// a migration has attached to another. isTable rules the other members out. p may be nil.
func (p *Publication) ListPartitionsAmongMembers(ctx context.Context, conn *pgx.Conn, isTable func(name string) bool) ([]catalog.Table, error) {
	if p == nil {
		return nil, nil
	}

	others := slicesx.Filter(p.Members, func(m Member) bool { return !isTable(m.Name) })
	partitions, err := catalog.ListPartitionsByOID(ctx, conn, slicesx.Map(others, func(m Member) uint32 { return m.Table }))
	p.AllowPublishedGeneratedColumns(partitions)
	return partitions, err
}

// unpublishTablesWithFailingDML removes tables from the publication because their UPDATE and DELETE
// statements fail. Such a table lost its primary key while it was published, or is an inheritance
// child that was added along with its parent.
func (tr *Tracker) unpublishTablesWithFailingDML(ctx context.Context, conn *pgx.Conn, inv *tableInventory, failing []catalog.Table) error {
	withdrawn := false
	again := false

	for i := range failing {
		t := &failing[i]
		err := tr.publisher.unpublishTableWithFailingDML(ctx, conn, inv.publication, t)
		if ctx.Err() != nil {
			return err
		}
		if err != nil {
			tr.logProblem(ctx, t.Name, err)
			again = again || server.HasSQLState(err, "55P03")
			continue
		}

		withdrawn = true
		tr.log.WarnContext(ctx, "a table was removed from the publication, because the application's UPDATE and DELETE on the "+
			"table failed while it was published",
			"table", t.Name, "why", t.RelationWithBadIdentity().ReplicaIdentityProblem())
	}

	if withdrawn {
		now, err := readTableInventory(ctx, conn, tr.publisher.Name)
		if err != nil {
			return err
		}
		*inv = now
	}

	inv.unsettled = withdrawn || again
	return nil
}

// unpublishTableWithFailingDML takes a table out of the publication, or returns a Fault with the
// statement that an operator has to run.
func (pb *Publisher) unpublishTableWithFailingDML(ctx context.Context, conn *pgx.Conn, p *Publication, t *catalog.Table) error {
	// Leave it to the operator if the table is not listed by name, if our role may not alter the
	// publication, or if another role owns the publication and we do not capture the table. In the
	// last case, the table may be there for another subscriber.
	if !p.canRemoveTableIndividually(t) || !p.Owned || !p.Made && !pb.selector.Captures(t.Name) {
		return pb.UpdatesAndDeletesFailFault(p, t)
	}

	err := execPublicationDDL(ctx, conn, dropFromPublicationSQL(p.Name, t.QuotedName()))
	if !server.HasSQLState(err, "55P03") {
		return err
	}

	// The statement needs the lock that an index build, VACUUM or VALIDATE CONSTRAINT holds.
	fault := pb.UpdatesAndDeletesFailFault(p, t)
	fault.Fix = "wait for the statement that holds a lock on the table, such as an index build, or cancel it (see pg_stat_activity); " +
		"kafkasync then removes the table from the publication"
	fault.Err = errors.Unwrap(err)
	return fault
}

// UpdatesAndDeletesFailFault returns the Fault for a table whose UPDATE and DELETE fail because it
// is published.
func (pb *Publisher) UpdatesAndDeletesFailFault(p *Publication, t *catalog.Table) *kafkasync.Fault {
	h := t.RelationWithBadIdentity()
	fix := faults.Fix{Text: step.SQL(dropFromPublicationSQL(p.Name, t.QuotedName()) + " -- run this as a superuser, or as the owner of the publication")}
	if !p.canRemoveTableIndividually(t) {
		fix = p.adviseHowToUnblockUpdates(*h)
	}
	return fix.ToRetryableFault(fmt.Sprintf("the application's UPDATE and DELETE on %s fail, because the table is in publication %s and %s",
		h.Name, p.Name, h.ReplicaIdentityProblem())).WithKind(faultkind.UpdatesFail)
}

// canRemoveTableIndividually reports whether a table is in the publication by name and not through
// its schema, so that it can be removed.
func (p *Publication) canRemoveTableIndividually(t *catalog.Table) bool {
	return p.member(t.OID) != nil && !slices.Contains(p.Schemas, t.Schema)
}
