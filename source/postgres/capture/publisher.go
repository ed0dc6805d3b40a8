package capture

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Publisher decides which tables may be in a pipeline's publication, and changes the publication
// accordingly. It keeps no state.
type Publisher struct {
	Name string // of the publication

	slot           string
	database, role string
	selector       source.Selector
}

// NewPublisher returns the Publisher for the publication that cfg names.
func NewPublisher(cfg server.Config, settings *pgx.ConnConfig, selector source.Selector) *Publisher {
	return &Publisher{Name: cfg.Publication, slot: cfg.Slot, database: settings.Database, role: settings.User, selector: selector}
}

// Find returns the publication, or nil if it does not exist.
func (pb *Publisher) Find(ctx context.Context, conn *pgx.Conn) (*Publication, error) {
	return findPublication(ctx, conn, pb.Name)
}

// UnpublishTableSQL returns the statement that removes a table from the publication.
func (pb *Publisher) UnpublishTableSQL(table string) string {
	return dropFromPublicationSQL(pb.Name, server.QuoteTable(table))
}

// Ensure creates the publication for the first start, or completes an existing one. An
// administrator may have created it because our role lacks the privileges.
func (pb *Publisher) Ensure(ctx context.Context, conn *pgx.Conn, configured []catalog.Table, captured []source.Coverage) error {
	found := tablesToPublishBeforeSlot(configured, captured)
	p, err := pb.Find(ctx, conn)
	if err != nil {
		return err
	}

	if p == nil {
		return pb.createPublicationIfAllowed(ctx, conn, found)
	}
	return pb.addMissingTables(ctx, conn, p, found)
}

// createPublicationIfAllowed creates the publication, after checking that the role has the
// privileges. The check keeps failing statements out of the server log. The caller retries every
// few seconds, and each failed CREATE PUBLICATION would be logged with the names of all tables.
func (pb *Publisher) createPublicationIfAllowed(ctx context.Context, conn *pgx.Conn, found []catalog.Table) error {
	creates, err := server.QueryValue[bool](ctx, conn, "checking the role's privileges", "SELECT has_database_privilege(current_database(), 'CREATE')")
	if err != nil {
		return err
	}

	if err := server.FirstFault(pb.RequireCreatePrivilege(creates, found)); err != nil {
		return err
	}
	return execPublicationDDLStatements(ctx, conn, createPublicationSQL(pb.Name, found))
}

// RequireCreatePrivilege returns a Fault if the role cannot create a publication for these tables.
// The argument `creates` says whether the role has CREATE on the database.
func (pb *Publisher) RequireCreatePrivilege(creates bool, found []catalog.Table) *kafkasync.Fault {
	what := fmt.Sprintf("publication %s does not exist, and role %s is not allowed to create it: ", pb.Name, pb.role)

	if foreign := TablesNotOwned(found); len(foreign) > 0 {
		return faults.SQLFix(server.JoinStatements(createPublicationSQL(pb.Name, found)), runAsOwnerNote).ToRetryableFault(what + "the role does not own " + findings.JoinNames(catalog.Names(foreign)))
	}
	if !creates {
		return faults.SQLFix(fmt.Sprintf("GRANT CREATE ON DATABASE %s TO %s;", server.QuoteName(pb.database), server.QuoteName(pb.role)), "").ToRetryableFault(what + "the role lacks CREATE on the database")
	}
	return nil
}

// addMissingTables adds the tables that the publication does not have yet.
func (pb *Publisher) addMissingTables(ctx context.Context, conn *pgx.Conn, p *Publication, found []catalog.Table) error {
	if err := errors.Join(p.requireValidOptions(), pb.requireNoPublicationFilters(p, found)); err != nil {
		return err
	}

	missing := slicesx.Filter(found, func(t catalog.Table) bool { return !p.IncludesTable(&t) })
	if len(missing) == 0 {
		return nil
	}
	return extendPublication(ctx, conn, p, missing)
}
