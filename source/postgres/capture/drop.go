package capture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// publicationUsersSQL finds out who else may use a publication. It returns whether another role
// owns the publication, and the slots that may be reading it. Postgres does not record which
// publication a slot reads, but the two usually have the same name. So the query lists the
// database's slots, except those named after other publications.
const publicationUsersSQL = `SELECT pg_get_userbyid(pubowner) <> current_user, ARRAY (
		SELECT slot_name::text FROM pg_replication_slots
		WHERE plugin = 'pgoutput' AND database = current_database()
		  AND NOT EXISTS (SELECT FROM pg_publication WHERE pubname = slot_name AND pubname <> $1) ORDER BY 1)
	FROM pg_publication WHERE pubname = $1`

// Drop drops the publication, or returns the statement if another program may need it.
func (pb *Publisher) Drop(ctx context.Context, conn *pgx.Conn) (left []string, err error) {
	statement := "DROP PUBLICATION IF EXISTS " + server.QuoteName(pb.Name) + ";"

	var foreign bool
	var slots []string
	switch err = conn.QueryRow(ctx, publicationUsersSQL, pb.Name).Scan(&foreign, &slots); {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, nil
	case err != nil:
		return nil, server.Classify(err, "checking which slots may use the publication")
	case len(slots) > 0: // for example, another installation has a pipeline of the same name
		return []string{quote.SQLComment("run this only if the publication is not needed by the reader of slot " +
			strings.Join(slots, " or ") + ": " + statement)}, nil
	case foreign: // other programs may subscribe to it
		return []string{statement}, nil
	}

	if err := pb.shrinkPublication(ctx, conn); err != nil {
		return nil, err
	}
	_, err = conn.Exec(ctx, statement)
	return nil, server.Classify(err, "running "+statement)
}

// shrinkPublication removes tables from the publication in batches, until it is small enough to
// drop. DROP PUBLICATION takes one lock for each table's entry in the publication, and could fill
// the server's lock table.
//
// A batch is skipped if one of its tables is locked, for example by VACUUM. Such a table does not
// block DROP PUBLICATION, which locks only the entries.
func (pb *Publisher) shrinkPublication(ctx context.Context, conn *pgx.Conn) error {
	p, err := pb.Find(ctx, conn)
	if p == nil || err != nil {
		return err
	}

	for left := p.Members; len(left) > tablesPerStatement; left = left[tablesPerStatement:] {
		names := make([]string, tablesPerStatement)
		for i := range names {
			names[i] = withOnlyKeyword(server.QuoteTable(left[i].Name))
		}

		if err := execPublicationDDL(ctx, conn, fmt.Sprintf("ALTER PUBLICATION %s DROP TABLE %s;", server.QuoteName(p.Name), strings.Join(names, ", "))); err != nil && !server.HasSQLState(err, "55P03") {
			return err
		}
	}
	return nil
}

// HasAnyTable reports whether the publication contains any of another pipeline's
// captured tables, which are listed in `covered`. Tables are matched by the ID of their entry in
// the publication, not by name.
func (pb *Publisher) HasAnyTable(ctx context.Context, dialer *server.Dialer, covered []source.Coverage) (bool, error) {
	conn, err := dialer.ConnectPrimary(ctx)
	if err != nil {
		return false, err
	}
	defer server.Close(ctx, conn)

	inv, err := readTableInventory(ctx, conn, pb.Name)
	if err != nil {
		return false, err
	}

	return slices.ContainsFunc(covered, func(c source.Coverage) bool {
		return !c.IsDropped() && inv.findIfStillInPublication(membershipOf(c.ID)) != nil
	}), nil
}
