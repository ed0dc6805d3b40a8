package postgres

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// CanonicalPosition implements source.Repairable. It removes the zeros with which Postgres 19 pads
// an LSN.
func (s *Source) CanonicalPosition(text string) source.Position {
	at, err := server.ParseAnySpelling(text)
	if err != nil {
		return source.Position(text)
	}
	return at.Encode()
}

// ValidateSeek implements source.Repairable. The server can be read from any position
// between the slot's confirmed LSN and the end of the WAL.
func (s *Source) ValidateSeek(ctx context.Context, from, to source.Position) (skips bool, err error) {
	at, err := server.ParsePosition(to)
	if err != nil {
		return false, &kafkasync.Fault{
			Class: kafkasync.Stop, What: err.Error(),
			Fix: "specify a position as `kafkasync position show` prints it: SYSTEM_ID:TIMELINE:LSN",
		}
	}

	head, slotState, err := s.setup.inspectServerAndSlot(ctx)
	if err != nil {
		return false, faults.WithPipelineName(err, s.pipeline)
	}

	refuse := func(what string, args ...any) (bool, error) {
		return false, &kafkasync.Fault{Class: kafkasync.Stop, What: fmt.Sprintf("position %s: ", to) + fmt.Sprintf(what, args...)}
	}

	switch {
	case at.System != head.System || at.Timeline != head.Timeline:
		return refuse("the position does not belong to this server, which has the system identifier %s and is on timeline %d",
			head.System, head.Timeline)
	case at.LSN < slotState.ConfirmedFlush:
		return refuse("slot %s has already advanced to %s, and the server cannot send earlier WAL", slotState.Name, slotState.ConfirmedFlush)
	case at.LSN > head.LSN:
		return refuse("the position is beyond the end of the server's WAL, which is at %s", head.LSN)
	}

	was, err := server.ParsePosition(from)
	if err != nil {
		return true, nil //nolint:nilerr // there is none yet, or it is of another kind of database
	}
	return was.System != at.System || was.Timeline != at.Timeline || was.LSN < at.LSN, nil
}

// inspectServerAndSlot returns the server's identity with the end of its WAL, and the state of the
// slot.
func (s *setup) inspectServerAndSlot(ctx context.Context) (server.Position, *slot.State, error) {
	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return server.Position{}, nil, err
	}
	defer server.Close(ctx, conn)

	slotState, err := s.slot.FindUsable(ctx, conn, server.Position{}, "")
	if err != nil {
		return server.Position{}, nil, err
	}

	h, err := slot.ReadHistory(ctx, s.dialer)
	return h.Server, slotState, err
}

// DropSlot implements source.Repairable: it drops the slot.
func (s *Source) DropSlot(ctx context.Context) error {
	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return err
	}
	defer server.Close(ctx, conn)
	return faults.WithPipelineName(s.slot.Drop(ctx, conn), s.pipeline)
}

// DropFormerSlot implements source.Server.
func (s *Source) DropFormerSlot(ctx context.Context, at source.Position, memory source.PipelineState) error {
	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return err
	}
	defer server.Close(ctx, conn)

	id, err := server.Identify(ctx, conn.PgConn())
	if err != nil {
		return err
	}

	checkpoint, _ := server.ParsePosition(at) // zero if there is none, or for another kind of database
	former, err := s.slot.FindFormer(ctx, conn, memory, checkpoint, id.System)
	if err != nil {
		return err
	}
	return s.slot.DropFormer(ctx, conn, former)
}

// DropServerObjects implements source.Repairable. It drops the slot. It also drops the publication,
// unless another role owns it or the reader of another slot might be using it.
func (s *Source) DropServerObjects(ctx context.Context) (left []string, err error) {
	return s.setup.drop(ctx)
}

// drop returns the statements that it has left to the operator.
func (s *setup) drop(ctx context.Context) (left []string, err error) {
	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, conn)

	facts, err := server.Inspect(ctx, conn)
	if err != nil {
		return nil, err
	}

	if err := s.slot.Drop(ctx, conn); err != nil {
		return nil, faults.WithPipelineName(err, s.pipeline)
	}

	left, err = s.publisher.Drop(ctx, conn)
	if facts.Patroni {
		left = append(left, patroniRecreatesSlotSQL(s.slot.Name))
	}
	return left, err
}

var _ source.IdentityResetter = (*Source)(nil)

// ResetIdentitySQL implements source.IdentityResetter.
func (s *Source) ResetIdentitySQL(ctx context.Context, tables []string) ([]string, error) {
	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, conn)

	return s.publisher.ResetIdentitySQL(ctx, conn, tables)
}

// patroniRecreatesSlotSQL returns the advice for a dropped slot, which may be a permanent slot of
// Patroni. The server does not show that.
func patroniRecreatesSlotSQL(name string) string {
	return quote.SQLComment("if Patroni's slots setting names " + name + ", Patroni creates the slot again, and it retains all WAL. " +
		"Remove the entry with patronictl edit-config; if the slot then still exists: SELECT pg_drop_replication_slot(" + server.QuoteText(name) + ");")
}

// CleanupStatements returns a query that lists the slots that a pipeline may have left, and the
// statements that remove a slot and a publication of its default name. Those are comments, because
// another installation may use that name. It returns nil if at is not a Postgres position, because
// only Postgres keeps server-side state for a pipeline.
func CleanupStatements(pipeline string, at source.Position) []string {
	if _, err := server.ParsePosition(at); err != nil {
		return nil
	}

	name := slot.DefaultName(pipeline)
	return []string{
		"SELECT slot_name FROM pg_replication_slots WHERE database = current_database() AND plugin = 'pgoutput' AND NOT active; " +
			"-- the config file may have named another slot under slot:",
		fmt.Sprintf("-- if the query lists this slot, and no other installation uses it: "+
			"SELECT pg_drop_replication_slot(%s); DROP PUBLICATION IF EXISTS %s;", server.QuoteText(name), server.QuoteName(name)),
	}
}

// UsesSlotOfRemovedPipeline reports whether this pipeline uses the slot of a removed pipeline, as
// after a rename that kept the slot. Equal slot names are not enough, because the pipelines may
// read different servers, so it also compares the system identifiers in their positions. If this
// pipeline has no position yet, it is assumed to read the same server.
func (s *Source) UsesSlotOfRemovedPipeline(removedPipeline string, removedPos, ownPos source.Position) bool {
	was, err := server.ParsePosition(removedPos)
	if err != nil || s.slot.Name != slot.DefaultName(removedPipeline) {
		return false
	}
	now, err := server.ParsePosition(ownPos)
	return err != nil || now.System == was.System
}

// DropObjectsOfPipeline drops the slot and the publication of another pipeline, which was removed
// from the config file. It does nothing and returns false if that pipeline did not read this
// server.
//
// Matching slot and publication names are no proof, because another kafkasync installation may run
// a pipeline of the same name on this server. So at least one of the removed pipeline's captured
// tables must also be in the publication, with the same catalog OIDs.
func (s *Source) DropObjectsOfPipeline(ctx context.Context, pipeline string, at source.Position, covered []source.Coverage) (here bool, left []string, err error) {
	was, err := server.ParsePosition(at)
	if err != nil {
		return false, nil, nil // the pipeline read another kind of database
	}

	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return false, nil, err
	}
	defer server.Close(ctx, conn)

	id, err := server.Identify(ctx, conn.PgConn())
	if err != nil {
		return false, nil, err
	}
	slotState, err := slot.Find(ctx, conn, slot.DefaultName(pipeline))
	if err != nil || slotState == nil || id.System != was.System || slotState.Plugin != "pgoutput" {
		return false, nil, err
	}

	dialer := &server.Dialer{Settings: s.dialer.Settings.Copy(), Application: s.dialer.Application}
	dialer.Settings.Database = slotState.Database
	publisher := capture.NewPublisher(Config{Slot: slotState.Name, Publication: slotState.Name}, dialer.Settings, s.selector)
	if here, err = publisher.HasAnyTable(ctx, dialer, covered); !here || err != nil {
		return false, nil, err
	}

	other := &setup{pipeline, dialer, slot.New(slotState.Name, pipeline, nil, dialer, s.log), publisher}
	left, err = other.drop(ctx)
	return true, left, err
}

// DropOldSlotsSQL returns statements that drop the slots that the pipeline may have used before its
// `slot` setting changed. The server still retains WAL for those slots. Such a slot may belong to
// someone else, so each statement is commented out.
//
// The result is empty if DropSlot or DropServerObjects has just found the configured slot, because
// the setting has then not changed.
func (s *Source) DropOldSlotsSQL(ctx context.Context) (statements []string, err error) {
	if s.slot.WasFoundByLastDrop() {
		return nil, nil
	}

	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, conn)

	facts, err := server.Inspect(ctx, conn)
	if err != nil {
		return nil, err
	}

	names, err := s.slot.InactiveOthers(ctx, conn)
	for _, name := range names {
		statements = append(statements, quote.SQLComment(fmt.Sprintf("if pipeline %s used this slot before, and no other client reads it%s: "+
			"SELECT pg_drop_replication_slot(%s);", s.pipeline, facts.PatroniReminder(), server.QuoteText(name))))
	}
	return statements, err
}

// RequireOwnSlot implements source.Server. The pipeline's position, at, identifies the server on
// which it created its slot. If that is not this server, the config file has changed since.
func (s *Source) RequireOwnSlot(ctx context.Context, at source.Position, memory source.PipelineState) error {
	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return err
	}
	defer server.Close(ctx, conn)

	return faults.WithPipelineName(s.slot.RequireOwn(ctx, conn, at, memory), s.pipeline)
}

// UnpublishTableSQL returns the statement with which an operator can remove a table from the
// publication. This package leaves a table in the publication as long as it can be published.
func (s *Source) UnpublishTableSQL(table string) string {
	return s.publisher.UnpublishTableSQL(table)
}

// UnpublishTablesWithFailingDML removes tables from the publication if the application's UPDATE and
// DELETE fail on them, and reports them in CaptureProblems. An open stream does this continuously.
// Nothing is changed if the checkpoint was read from a different server, because the publication on
// this server may then belong to someone else.
func (s *Source) UnpublishTablesWithFailingDML(ctx context.Context, checkpoint source.Position) error {
	if checkpoint == "" {
		return nil
	}
	at, err := server.ParsePosition(checkpoint)
	if err != nil {
		// The checkpoint is not a Postgres position, for example because the source used to be
		// MySQL. So the pipeline has no publication on this server.
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, server.CatalogTimeout)
	defer cancel()

	if h, err := slot.ReadHistory(ctx, s.dialer); err != nil || h.Server.System != at.System {
		return err
	}

	conn, err := s.dialer.ConnectPrimary(ctx)
	if err != nil {
		return err
	}
	defer server.Close(ctx, conn)

	return s.capture.UnpublishWithoutStream(ctx, conn, s.CaptureProblems())
}
