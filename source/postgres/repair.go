package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// ValidateSeek implements source.Repairable. The server can be read from any position
// between the slot's confirmed LSN and the end of the WAL.
func (s *Source) ValidateSeek(ctx context.Context, from, to source.Position) (skips bool, err error) {
	at, err := parsePosition(to)
	if err != nil {
		return false, &kafkasync.Fault{
			Class: kafkasync.Stop, What: err.Error(),
			Fix: "specify a position as `kafkasync position show` prints it: SYSTEM_ID:TIMELINE:LSN",
		}
	}
	server, slot, err := s.inspectServerAndSlot(ctx)
	if err != nil {
		return false, s.withPipelineName(err)
	}
	refuse := func(what string, args ...any) (bool, error) {
		return false, &kafkasync.Fault{Class: kafkasync.Stop, What: fmt.Sprintf("position %s: ", to) + fmt.Sprintf(what, args...)}
	}
	switch {
	case at.system != server.system || at.timeline != server.timeline:
		return refuse("the position does not belong to this server, which has the system identifier %s and is on timeline %d",
			server.system, server.timeline)
	case at.lsn < slot.ConfirmedFlush:
		return refuse("slot %s has already advanced to %s, and the server cannot send earlier WAL", slot.Name, slot.ConfirmedFlush)
	case at.lsn > server.lsn:
		return refuse("the position is beyond the end of the server's WAL, which is at %s", server.lsn)
	}
	was, err := parsePosition(from)
	if err != nil {
		return true, nil //nolint:nilerr // there is none yet, or it is of another kind of database
	}
	return was.system != at.system || was.timeline != at.timeline || was.lsn < at.lsn, nil
}

// inspectServerAndSlot returns the server's identity with the end of its WAL, and the state of the
// slot.
func (s *Source) inspectServerAndSlot(ctx context.Context) (walPosition, *slotState, error) {
	conn, err := s.connectPrimary(ctx)
	if err != nil {
		return walPosition{}, nil, err
	}
	defer closeConn(ctx, conn)
	slot, err := s.findUsableSlot(ctx, conn, walPosition{}, "")
	if err != nil {
		return walPosition{}, nil, err
	}
	h, err := s.connectAndQueryHistory(ctx)
	return h.server, slot, err
}

// DropSlot implements source.Repairable: it drops the slot.
func (s *Source) DropSlot(ctx context.Context) error {
	conn, err := s.connectPrimary(ctx)
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)
	return s.withPipelineName(s.dropSlot(ctx, conn))
}

func (s *Source) dropSlot(ctx context.Context, conn *pgx.Conn) error {
	slot, err := findSlot(ctx, conn, s.cfg.Slot)
	s.slotExistedAtLastDrop.Store(slot != nil)
	if err != nil || slot == nil {
		return err
	}
	if err := s.requireCompatibleSlot(slot); err != nil {
		return err
	}
	if s.lastWalsender.Load().holds(slot) { // closing a stream waits only closeTimeout for its end
		if err := s.terminateWalsender(ctx, conn, slot); err != nil {
			return err
		}
	} else if slot.ActivePID != 0 {
		return slot.slotInUseFault("")
	}
	_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1 AND active_pid IS NULL", slot.Name)
	return classifyError(err, "dropping slot "+slot.Name)
}

// publicationUsersSQL finds out who else may use a publication. It returns whether another role
// owns the publication, and the slots that may be reading it. Postgres does not record which
// publication a slot reads, but the two usually have the same name. So the query lists the
// database's slots, except those named after other publications.
const publicationUsersSQL = `SELECT pg_get_userbyid(pubowner) <> current_user, ARRAY (
		SELECT slot_name::text FROM pg_replication_slots
		WHERE plugin = 'pgoutput' AND database = current_database()
		  AND NOT EXISTS (SELECT FROM pg_publication WHERE pubname = slot_name AND pubname <> $1) ORDER BY 1)
	FROM pg_publication WHERE pubname = $1`

// DropServerObjects implements source.Repairable. It drops the slot. It also drops the publication,
// unless another role owns it or the reader of another slot might be using it.
func (s *Source) DropServerObjects(ctx context.Context) (left []string, err error) {
	conn, err := s.connectPrimary(ctx)
	if err != nil {
		return nil, err
	}
	defer closeConn(ctx, conn)

	server, err := inspectServer(ctx, conn)
	if err != nil {
		return nil, err
	}
	if err := s.dropSlot(ctx, conn); err != nil {
		return nil, s.withPipelineName(err)
	}

	left, err = s.dropPublication(ctx, conn)
	if server.Patroni {
		left = append(left, patroniRecreatesSlotSQL(s.cfg.Slot))
	}
	return left, err
}

// patroniRecreatesSlotSQL returns the advice for a dropped slot, which may be a permanent slot of
// Patroni. The server does not show that.
func patroniRecreatesSlotSQL(slot string) string {
	return "-- if Patroni's slots setting names " + slot + ", Patroni creates the slot again, and it retains all WAL. " +
		"Remove the entry with patronictl edit-config; if the slot then still exists: SELECT pg_drop_replication_slot(" + quoteText(slot) + ");"
}

// patroniReminder returns a remark for any advice to drop a slot, or "" without Patroni.
func (s *serverFacts) patroniReminder() string {
	if !s.Patroni {
		return ""
	}
	return " (first remove the slot from Patroni's slots setting, or Patroni creates it again)"
}

// dropPublication drops the publication, or returns the statement if another program may need it.
func (s *Source) dropPublication(ctx context.Context, conn *pgx.Conn) (left []string, err error) {
	statement := "DROP PUBLICATION IF EXISTS " + quoteName(s.cfg.Publication) + ";"
	var foreign bool
	var slots []string
	switch err = conn.QueryRow(ctx, publicationUsersSQL, s.cfg.Publication).Scan(&foreign, &slots); {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, nil
	case err != nil:
		return nil, classifyError(err, "checking which slots may use the publication")
	case len(slots) > 0: // for example, another installation has a pipeline of the same name
		return []string{"-- run this only if the publication is not needed by the reader of slot " + strings.Join(slots, " or ") + ": " + statement}, nil
	case foreign: // other programs may subscribe to it
		return []string{statement}, nil
	}
	if err := s.shrinkPublication(ctx, conn); err != nil {
		return nil, err
	}
	_, err = conn.Exec(ctx, statement)
	return nil, classifyError(err, "running "+statement)
}

// defaultSlotName returns the default slot and publication name for a pipeline.
func defaultSlotName(pipeline string) string { return "kafkasync_" + pipeline }

// CleanupStatements returns the statements that remove a pipeline's slot and publication under
// their default names, and a query that finds the slot if it had another name. It returns nil if at
// is not a Postgres position, because only Postgres keeps server-side state for a pipeline.
func CleanupStatements(pipeline string, at source.Position) []string {
	if _, err := parsePosition(at); err != nil {
		return nil
	}
	name := defaultSlotName(pipeline)
	return []string{
		fmt.Sprintf("SELECT pg_drop_replication_slot(%s);", quoteText(name)),
		fmt.Sprintf("DROP PUBLICATION IF EXISTS %s;", quoteName(name)),
		"SELECT slot_name, database FROM pg_replication_slots WHERE plugin = 'pgoutput' AND NOT active; -- if there is no such slot: the file may have named another one under slot:",
	}
}

// UsesSlotOfRemovedPipeline reports whether this pipeline uses the slot of a removed pipeline, as
// after a rename that kept the slot. Equal slot names are not enough, because the pipelines may
// read different servers, so it also compares the system identifiers in their positions. If this
// pipeline has no position yet, it is assumed to read the same server.
func (s *Source) UsesSlotOfRemovedPipeline(removedPipeline string, removedPos, ownPos source.Position) bool {
	was, err := parsePosition(removedPos)
	if err != nil || s.cfg.Slot != defaultSlotName(removedPipeline) {
		return false
	}
	now, err := parsePosition(ownPos)
	return err != nil || now.system == was.system
}

// DropObjectsOfPipeline drops the slot and the publication of another pipeline, which was removed
// from the config file. It does nothing and returns false if that pipeline did not read this
// server.
//
// Matching slot and publication names are no proof, because another kafkasync installation may run
// a pipeline of the same name on this server. So at least one of the removed pipeline's captured
// tables must also be in the publication, with the same catalog OIDs.
func (s *Source) DropObjectsOfPipeline(ctx context.Context, pipeline string, at source.Position, covered []source.Coverage) (here bool, left []string, err error) {
	was, err := parsePosition(at)
	if err != nil {
		return false, nil, nil // the pipeline read another kind of database
	}
	conn, err := s.connectPrimary(ctx)
	if err != nil {
		return false, nil, err
	}
	defer closeConn(ctx, conn)
	server, err := identify(ctx, conn.PgConn())
	if err != nil {
		return false, nil, err
	}
	slot, err := findSlot(ctx, conn, defaultSlotName(pipeline))
	if err != nil || slot == nil || server.system != was.system || slot.Plugin != "pgoutput" {
		return false, nil, err
	}
	other := &Source{
		cfg:      Config{URL: s.cfg.URL, Password: s.cfg.Password, Slot: slot.Name, Publication: slot.Name},
		pipeline: pipeline, application: s.application, node: s.node, selector: s.selector, log: s.log, conn: s.conn.Copy(),
	}
	other.conn.Database = slot.Database
	if here, err = other.publicationHasAnyTable(ctx, covered); !here || err != nil {
		return false, nil, err
	}
	left, err = other.DropServerObjects(ctx)
	return true, left, err
}

// publicationHasAnyTable reports whether the publication contains any of another pipeline's
// captured tables, which are listed in `covered`. Tables are matched by the ID of their entry in
// the publication, not by name.
func (s *Source) publicationHasAnyTable(ctx context.Context, covered []source.Coverage) (bool, error) {
	conn, err := s.connectPrimary(ctx)
	if err != nil {
		return false, err
	}
	defer closeConn(ctx, conn)
	inv, err := readTableInventory(ctx, conn, s.cfg.Publication)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(covered, func(c source.Coverage) bool {
		membership, _ := decodeCapturedTableID(c.ID)
		return inv.findIfStillInPublication(membership) != nil
	}), nil
}

// inactiveSlots returns the database's inactive pgoutput slots, except for ownSlot and the slots of
// the other pipelines in the config file.
func inactiveSlots(ctx context.Context, conn *pgx.Conn, ownSlot string, configuredSlots []string) ([]string, error) {
	rows, _ := conn.Query(ctx, `SELECT slot_name FROM pg_replication_slots
		WHERE plugin = 'pgoutput' AND database = current_database() AND NOT temporary AND active_pid IS NULL
		  AND slot_name <> ALL ($1::text[]) ORDER BY 1`, append([]string{ownSlot}, configuredSlots...))
	names, err := pgx.CollectRows(rows, pgx.RowTo[string]) // includes Query's error
	return names, classifyError(err, "listing inactive slots")
}

// DropOldSlotsSQL returns statements that drop the slots that the pipeline may have used before its
// `slot` setting changed. The server still retains WAL for those slots. Such a slot may belong to
// someone else, so each statement is commented out.
//
// The result is empty if DropSlot or DropServerObjects has just found the configured slot, because
// the setting has then not changed.
func (s *Source) DropOldSlotsSQL(ctx context.Context) (statements []string, err error) {
	if s.slotExistedAtLastDrop.Load() {
		return nil, nil
	}
	conn, err := s.connectPrimary(ctx)
	if err != nil {
		return nil, err
	}
	defer closeConn(ctx, conn)

	server, err := inspectServer(ctx, conn)
	if err != nil {
		return nil, err
	}

	names, err := inactiveSlots(ctx, conn, s.cfg.Slot, s.slots)
	for _, name := range names {
		statements = append(statements, fmt.Sprintf("-- if pipeline %s used this slot before, and no other client reads it%s: "+
			"SELECT pg_drop_replication_slot(%s);", s.pipeline, server.patroniReminder(), quoteText(name)))
	}
	return statements, err
}
