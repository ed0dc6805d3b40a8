package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

// Binary output costs the server less time than text, and fewer bytes. The form is
// chosen for a whole stream, so a stream is binary only if pgoutput has a binary decoder
// for all wanted columns. The choice relies on the catalog, which may be newer than the log. If a
// column had a type without a binary decoder when the log was written, the run ends and sets
// textOnly, and later runs read text.

// binary reports whether the log of these tables can be read in binary form.
func (s *Source) binary(ctx context.Context, conn *pgx.Conn, published []table) (bool, error) {
	if s.textOnly.Load() {
		return false, nil
	}
	var userDefined []uint32 // types, also those of extensions
	for i := range published {
		for _, oid := range s.wantedTypes(&published[i]) {
			switch {
			case pgoutput.HasBinary(oid):
			case oid < firstUserTypeOID:
				return false, nil
			case !slices.Contains(userDefined, oid):
				userDefined = append(userDefined, oid)
			}
		}
	}
	if len(userDefined) == 0 {
		return true, nil
	}
	found, err := baseTypes(ctx, conn, userDefined)
	if err != nil {
		return false, err
	}
	for _, oid := range userDefined {
		if base := found[oid]; !base.textual && !pgoutput.HasBinary(base.oid) {
			return false, nil
		}
	}
	return true, nil
}

// wantedTypes returns the types of the columns that the rules ask for.
func (s *Source) wantedTypes(t *table) []uint32 {
	// The decoder reports a rule that does not fit the table.
	wanted, err := s.selector.Columns(t.Name, attributeNames(t.Columns), t.primaryKey())
	if err != nil {
		return nil
	}
	wanted, _ = source.WithObserved(s.selector, t.Name, wanted, attributeNames(t.Columns))
	var oids []uint32
	for _, a := range t.Columns {
		if slices.Contains(wanted, a.Name) {
			oids = append(oids, a.TypeOID)
		}
	}
	return oids
}

// pluginArguments returns the options of pgoutput.
func (s *Source) pluginArguments(binary bool) []string {
	arguments := []string{
		"proto_version '2'",
		// Quoted twice: a list of identifiers within a string literal.
		"publication_names " + quoteText(quoteName(s.cfg.Publication)),
		"messages 'true'", // otherwise a heartbeat would be an empty transaction, which the server does not send
	}
	if binary {
		arguments = append(arguments, "binary 'true'")
	}
	return arguments
}

// firstUserTypeOID is above the oids of all built-in types, for which pgoutput sends no Type message.
const firstUserTypeOID = 10_000

// baseType is the type below a domain. A type that is not a domain is its own base type.
type baseType struct {
	oid     uint32
	textual bool // its binary form is its text: an enum, citext
}

const baseTypesSQL = `WITH RECURSIVE base (oid, at) AS (
		SELECT oid, oid FROM unnest($1::oid[]) made (oid)
		UNION ALL
		SELECT b.oid, t.typbasetype FROM base b JOIN pg_type t ON t.oid = b.at WHERE t.typtype = 'd')
	SELECT b.oid, t.oid, p.proname IN ('enum_send', 'citextsend')
	FROM base b JOIN pg_type t ON t.oid = b.at JOIN pg_proc p ON p.oid = t.typsend
	WHERE t.typtype <> 'd'`

// baseTypes returns the base types of the given types. A type that was dropped, or has no binary form, is missing in the result.
func baseTypes(ctx context.Context, conn *pgx.Conn, oids []uint32) (map[uint32]baseType, error) {
	rows, err := conn.Query(ctx, baseTypesSQL, oids)
	if err != nil {
		return nil, classify(err, "reading the column types")
	}
	found := map[uint32]baseType{}
	var oid uint32
	var base baseType
	_, err = pgx.ForEachRow(rows, []any{&oid, &base.oid, &base.textual}, func() error {
		found[oid] = base
		return nil
	})
	return found, classify(err, "reading the column types")
}

// The server sends a large transaction while it runs, and pgoutput.Decoder keeps it until it commits. That can fail in two ways:
//
//   - Its changes cannot be kept, because the disk is full for example.
//   - The server cannot decode it yet. It looks up tables as of the change that it decodes. If a savepoint that has changed a table was
//     rolled back, and the transaction changes the table again, the server finds neither the old table nor the new one.
//
// Nothing is lost then: the server sends the transaction again after its end, to a connection that did not ask for streaming. So
// the run ends, and unstreamed says up to where the next ones must read without streaming. monitor.streamAgain ends the last of them.

// streamSoonerSQL lowers the size from which transactions are streamed, unless somebody has set it. What the server has not sent at the
// COMMIT is decoded only then: with the default of 64 MB, that takes up to a second.
const streamSoonerSQL = `SELECT set_config(name, '16MB', false) FROM pg_settings WHERE name = 'logical_decoding_work_mem' AND source = 'default'`

// streaming prepares a connection that starts at an LSN, and returns the options of pgoutput for it.
func (s *Source) streaming(ctx context.Context, conn *pgconn.PgConn, start pglogrepl.LSN) ([]string, error) {
	if uint64(start) < s.unstreamed.Load() {
		return nil, nil
	}
	if err := conn.Exec(ctx, streamSoonerSQL).Close(); err != nil {
		return nil, classify(err, "setting the size threshold for streaming transactions")
	}
	return []string{"streaming 'on'"}, nil
}

// streamAgain ends a run that reads without the option streaming, so that the next run uses it again. It waits until the slot's restart_lsn
// has reached Source.unstreamed: then all transactions from before that LSN have ended and are confirmed.
func (m *monitor) streamAgain(ctx context.Context, conn *pgx.Conn, at pglogrepl.LSN) error {
	if !m.withoutStreaming || m.behind(at) > 0 { // a transaction that is being read would come again
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	s := m.reconciler.source
	var ended bool
	err := conn.QueryRow(ctx, "SELECT coalesce(bool_or(restart_lsn >= $1::text::pg_lsn), false) FROM pg_replication_slots WHERE slot_name = $2::text",
		pglogrepl.LSN(s.unstreamed.Load()).String(), s.cfg.Slot).Scan(&ended)
	if ended {
		m.abort(&kafkasync.Fault{What: "the pipeline is reconnecting to turn the pgoutput streaming option back on; " +
			"the option was off temporarily because a large transaction could not be streamed"})
	}
	return classify(err, "checking which transactions have ended")
}

// untilItEnds returns err, unless the server has sent it about a transaction that has not ended. Then it returns an error of class Retry, and the
// next run reads the transaction after its end, if it commits at all.
func (s *stream) untilItEnds(err error) error {
	if err == nil || !s.decoder.InStream() {
		return err
	}
	var pg *pgconn.PgError
	if errors.As(err, &pg) && (strings.HasPrefix(pg.Code, "57") || strings.HasPrefix(pg.Code, "53")) {
		return err // the server shuts down, or lacks resources
	}
	s.source.unstreamed.Store(max(s.monitor.head.Load(), uint64(s.at.lsn)+1))
	cause := err
	if pg != nil {
		cause = pg
	}
	return &kafkasync.Fault{
		What: "the server failed to stream an in-progress transaction, so kafkasync will read the transaction after it ends",
		Err:  errors.New(cause.Error()),
	}
}

// explainUnsendable returns the error for a transaction that the server can never send, with the way out: to continue
// right after the start of its commit record. From there the server leaves out this transaction and sends all that commit later.
// It returns any other error unchanged.
func (s *stream) explainUnsendable(err error) error {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) || unsendable(pg) == "" {
		return err
	}
	const doing = "reading the WAL: "
	if overflowsWithoutLargeRow(s.serverVersion) && isOverflow(pg) {
		return &kafkasync.Fault{ // of class Stop, because each try is hard work for the server, and fails until it is updated
			Class: kafkasync.Stop, Fix: fixOverflow, Err: oneLine{pg},
			Risk: "the server's disk space: no changes are lost, but WAL accumulates until this is fixed",
			What: doing + "the server cannot decode the WAL, most likely because of a Postgres bug that is triggered by " +
				"a schema change while other transactions are open",
		}
	}
	fault := &kafkasync.Fault{Class: kafkasync.Stop, What: doing + "a changed row " + unsendable(pg), Risk: "the transaction that changed the row", Fix: fixNewSlot, Err: oneLine{pg}}
	if !s.decoder.Open {
		return source.Lost(fault)
	}
	after := s.at
	after.lsn = s.decoder.CommitLSN + 1
	fault.Fix = fmt.Sprintf(fixPass, after.position())
	return &source.LostError{Err: fault, After: after.position()}
}

const fixOverflow = "update Postgres to 14.19, 15.14, 16.10, 17.6 or later"

// overflowsWithoutLargeRow reports whether a release, given as server_version_num, can fail with isOverflow although no row is large. Schema
// changes beside open transactions do that: these four releases collect more and more messages about them, until they take 1 GB.
func overflowsWithoutLargeRow(version int) bool {
	return slices.Contains([]int{140018, 150013, 160009, 170005}, version)
}
