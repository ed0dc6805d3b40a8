package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Binary output costs the server less CPU and fewer bytes than text. The format applies to the
// whole stream, so it is binary only if package pgoutput has a binary decoder for every wanted
// column. The choice is based on the catalog, which may be newer than the WAL. If a column had a
// type without a binary decoder when the WAL was written, the run ends and sets textOnly, and later
// runs use text.

// plugin chooses the options of pgoutput for each stream. A stream that fails because of an option
// notes that here, for the next one.
type plugin struct {
	publication string
	selector    source.Selector

	textOnly          atomic.Bool
	streamingOffUntil atomic.Uint64
}

// canStreamInBinaryFormat reports whether these tables can be streamed in binary format.
func (p *plugin) canStreamInBinaryFormat(ctx context.Context, conn *pgx.Conn, published []catalog.Table) (bool, error) {
	if p.textOnly.Load() {
		return false, nil
	}

	var userDefined []uint32 // OIDs of user-defined and extension types
	for i := range published {
		for _, oid := range p.typesOfWantedColumns(&published[i]) {
			switch {
			case pgoutput.HasBinaryDecoder(oid):
			case oid < catalog.FirstUserTypeOID:
				return false, nil
			case !slices.Contains(userDefined, oid):
				userDefined = append(userDefined, oid)
			}
		}
	}

	found, err := catalog.BaseTypes(ctx, conn, userDefined)
	if err != nil {
		return false, err
	}

	for _, oid := range userDefined {
		if base := found[oid]; !base.Textual && !pgoutput.HasBinaryDecoder(base.OID) {
			return false, nil
		}
	}
	return true, nil
}

// typesOfWantedColumns returns the type OIDs of the columns that must be decoded: those that the
// table's config rule selects or tracks, and those that the queries of stores read.
func (p *plugin) typesOfWantedColumns(t *catalog.Table) []uint32 {
	// The error can be ignored here: the decoder reports a config rule that does not fit the table.
	wanted, err := t.WantedColumns(p.selector)
	if err != nil {
		return nil
	}

	var identity []string
	if x := t.ReplicaIdentityIndex(); x != nil {
		identity = x.Columns
	}
	wanted, _ = source.AppendOptionalColumns(p.selector, t.Name, wanted, t.ColumnNames(), identity...)

	var oids []uint32
	for _, a := range t.Columns {
		if slices.Contains(wanted, a.Name) {
			oids = append(oids, a.TypeOID)
		}
	}
	return oids
}

// requestRawText keeps the server from converting text, if that could fail for a column that is not
// published. It returns the charset in which the connection then sends and takes text.
func requestRawText(ctx context.Context, conn *pgconn.PgConn) (pgoutput.Charset, error) {
	charset, needed := pgoutput.CharsetOf(conn.ParameterStatus("server_encoding"))
	if !needed {
		return charset, nil
	}
	return charset, server.Classify(conn.Exec(ctx, "SET client_encoding = SQL_ASCII").Close(), "choosing the stream's encoding")
}

// pluginArguments returns the options of pgoutput.
func (p *plugin) pluginArguments(binary bool) []string {
	arguments := []string{
		"proto_version '2'",
		// The name is quoted as an identifier, and then again as a string literal.
		server.PublicationOption(p.publication),
		// Heartbeats are logical messages (pg_logical_emit_message). Without this option, a
		// heartbeat's transaction would look empty, and the server would not send it.
		"messages 'true'",
	}

	if binary {
		arguments = append(arguments, "binary 'true'")
	}
	return arguments
}

// With pgoutput's streaming option, the server sends a large transaction before it commits, and
// pgoutput.Decoder buffers it until the commit. That can fail in two ways:
//
//   - The changes cannot be buffered, for example because the disk is full.
//   - The server cannot decode the transaction yet. It reads the catalog as of each change. If a
//     savepoint that altered a table was rolled back, and the transaction changes the table again,
//     the server finds neither the old table nor the new one.
//
// Nothing is lost: on a connection without the streaming option, the server sends the transaction
// again after it ends. So the pipeline reconnects without that option. plugin.streamingOffUntil
// holds the LSN up to which the option must stay off. Once the slot has passed that LSN,
// monitor.reenableStreaming makes the pipeline reconnect with the option on.

// lowerDecodingWorkMemSQL lowers logical_decoding_work_mem, unless the user has configured it. The
// server starts to send an uncommitted transaction once it exceeds this size. The last, unsent part
// is decoded only after the commit, which adds up to a second of latency with the default of 64 MB.
const lowerDecodingWorkMemSQL = `SELECT set_config(name, '16MB', false) FROM pg_settings WHERE name = 'logical_decoding_work_mem' AND source = 'default'`

// prepareStreamingOptions enables streaming of in-progress transactions on a connection that starts
// at start, and returns the pgoutput options for it. It returns nil while streaming is disabled.
func (p *plugin) prepareStreamingOptions(ctx context.Context, conn *pgconn.PgConn, start pglogrepl.LSN) ([]string, error) {
	if uint64(start) < p.streamingOffUntil.Load() {
		return nil, nil
	}
	if err := conn.Exec(ctx, lowerDecodingWorkMemSQL).Close(); err != nil {
		return nil, server.Classify(err, "setting the size threshold for streaming transactions")
	}
	return []string{"streaming 'on'"}, nil
}

// reenableStreaming makes the pipeline reconnect with pgoutput's streaming option on. The option
// was turned off when a transaction could not be streamed before its commit. It stays off until the
// slot's restart_lsn has passed the LSN of that failure. By then, every transaction that was open
// at the failure has ended and is confirmed.
func (m *monitor) reenableStreaming(ctx context.Context, conn *pgx.Conn, at pglogrepl.LSN) error {
	if !m.withoutStreaming || m.lagBytes(at) > 0 {
		// Do not reconnect while the stream lags. It may be in the middle of a transaction, which
		// the server would send again from the start.
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	var ended bool
	err := conn.QueryRow(ctx, "SELECT coalesce(bool_or(restart_lsn >= $1::text::pg_lsn), false) FROM pg_replication_slots WHERE slot_name = $2::text",
		pglogrepl.LSN(m.plugin.streamingOffUntil.Load()).String(), m.slotName).Scan(&ended)
	if ended {
		m.abort(&kafkasync.Fault{What: "the pipeline is reconnecting to turn the pgoutput streaming option back on; " +
			"the option was off temporarily because a large transaction could not be streamed"})
	}
	return server.Classify(err, "checking which transactions have ended")
}

// retryWithoutStreaming handles an error that occurs while the server sends an uncommitted
// transaction. It returns a retryable Fault, and makes the next run read the transaction after its
// commit. Other errors are returned unchanged.
func (s *stream) retryWithoutStreaming(err error) error {
	if err == nil || !s.decoder.InStream() {
		return err
	}

	var pg *pgconn.PgError
	if errors.As(err, &pg) && (strings.HasPrefix(pg.Code, "57") || strings.HasPrefix(pg.Code, "53")) {
		return err // the server shuts down, or lacks resources
	}

	s.plugin.streamingOffUntil.Store(max(s.monitor.walEnd.Load(), uint64(s.at.LSN)+1))

	cause := err
	if pg != nil {
		cause = pg
	}
	return &kafkasync.Fault{
		What: "the server failed to stream an in-progress transaction, so kafkasync will read the transaction after it ends",
		Err:  errors.New(cause.Error()),
	}
}

// fixSkipTransaction is the advice to skip a single transaction.
const fixSkipTransaction = "kafkasync recover " + faults.Pipeline + " --skip-to %s --accept-gap # skips this one transaction; " +
	"the affected tables are then resent, unless backfills are disabled"

// explainIfServerCannotSendTx returns a Fault if the error means that the server can never send a
// transaction. Other errors are returned unchanged. The Fault suggests resuming one byte after the
// start of the transaction's commit record. The server then skips this transaction, but still sends
// every later one.
func (s *stream) explainIfServerCannotSendTx(err error) error {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) || server.WhyServerCannotSendRow(pg) == "" {
		return err
	}

	const doing = "reading the WAL"
	if server.HasConcurrentDDLDecodingBug(s.serverVersion) && server.IsAllocationOver1GBError(pg) {
		// Stop instead of retrying: each attempt is expensive for the server, and fails until
		// Postgres is upgraded to a release without this bug.
		const cause = "the server cannot decode the WAL, most likely because of a Postgres bug that is triggered by " +
			"a schema change while other transactions are open"
		return &kafkasync.Fault{
			Class: kafkasync.Stop, Fix: server.FixDDLDecodingBug, Err: server.OneLine(pg),
			Risk: "the server's disk space: no changes are lost, but WAL accumulates until this is fixed",
			What: doing + ": " + cause, Operation: doing, Cause: cause,
		}
	}

	cause := "a changed row " + server.WhyServerCannotSendRow(pg)
	fault := new(kafkasync.Fault{
		Class: kafkasync.Stop, Kind: faultkind.NeedsRecovery, Err: server.OneLine(pg),
		What: doing + ": " + cause, Operation: doing, Cause: cause,
		Risk: "the transaction that changed the row",
	}).WithFix(step.Command(faults.NewSlot))
	if !s.decoder.Open {
		return source.WrapInLostError(fault)
	}

	after := s.at.WithLSN(s.decoder.CommitLSN + 1)
	fault.WithFix(step.Command(fmt.Sprintf(fixSkipTransaction, after.Encode())))
	return &source.LostError{Err: fault, After: after.Encode()}
}
