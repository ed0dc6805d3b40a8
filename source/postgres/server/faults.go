package server

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Texts of errors shown to the operator: what is at risk, and the suggested remedy.
const (
	RiskSlotGone = "changes made after the last checkpoint and before a new slot is created can no longer be read"
	FixOtherSlot = "set source.postgres.slot and source.postgres.publication to names that are not in use"
	fixPooler    = "point source.postgres.url at the Postgres server itself, not at a pooler such as PgBouncer or RDS Proxy"
	fixStandby   = "list the primary and its standbys in source.postgres.url, and add target_session_attrs=read-write"
	fixReadOnly  = "if the server is a standby: " + fixStandby + "; if it is the primary, fix the reason why it was made read-only (a full disk, a " +
		"failover), then: "
	writableSQL = "ALTER SYSTEM RESET default_transaction_read_only;\nSELECT pg_reload_conf(); -- " + ManagedServerNote
	FixLocks    = "raise max_locks_per_transaction, and restart Postgres"
)

// CannotConnectNow is the SQLSTATE of a login to a server that is starting up or shutting down.
const CannotConnectNow = "57P03"

// SyntaxOrAccessErrorClass is the SQLSTATE class "syntax error or access rule violation", which
// includes undefined columns.
const SyntaxOrAccessErrorClass = "42"

// FirstFault returns the first non-nil Fault as an error. If there is none, it returns an untyped
// nil rather than an error that holds a nil pointer.
func FirstFault(found ...*kafkasync.Fault) error {
	if f := cmp.Or(found...); f != nil {
		return f
	}
	return nil
}

// Classify wraps err with doing, the failed operation, and converts a known error to a Fault
// (see faults.Classify). An error about missing WAL becomes a source.LostError.
func Classify(err error, doing string) error {
	gone := LostWALFault(err) != nil && !source.IsLostLog(err)
	if err = faults.Classify(err, doing, diagnoseKnownError); gone {
		return source.WrapInLostError(err)
	}
	return err
}

// oneLineError formats an error on one line, whereas pgx prints one line per connection attempt.
// Uninformative attempts are omitted (see distinctConnectErrorTexts).
type oneLineError struct{ err error }

// OneLine wraps err, so that its text has one line.
func OneLine(err error) error { return oneLineError{err} }

func (e oneLineError) Error() string {
	text := JoinLines(e.err.Error())

	var connect *pgconn.ConnectError
	var attempts interface {
		error
		Unwrap() []error
	}
	if errors.As(e.err, &connect) && errors.As(connect.Unwrap(), &attempts) {
		text = strings.Replace(text, JoinLines(attempts.Error()), strings.Join(distinctConnectErrorTexts(attempts.Unwrap()), " "), 1)
	}
	return text
}

func (e oneLineError) Unwrap() error { return e.err }

// JoinLines replaces each run of white space with one space.
func JoinLines(text string) string { return strings.Join(strings.Fields(text), " ") }

// diagnoseKnownError returns the Fault for err, or nil if err is not recognized. The second result
// is the cause to print with the Fault.
func diagnoseKnownError(err error) (*kafkasync.Fault, error) {
	if fault := urlFault(err); fault != nil {
		return fault, nil
	}

	var (
		fault   *kafkasync.Fault
		pg      *pgconn.PgError
		connect *pgconn.ConnectError
	)

	if !errors.As(err, &pg) {
		fault = networkFault(err)
	} else {
		if errors.As(err, &connect) {
			fault = loginFault(pg, connect.Config)
		}
		if fault == nil {
			fault = serverFault(pg)
		}
	}
	return fault, OneLine(err)
}

// serverFault converts a Postgres error to a Fault. It handles the errors that are not specific to
// one kind of connection, and returns nil for an error that it does not recognize.
func serverFault(pg *pgconn.PgError) *kafkasync.Fault {
	if fault := LostWALFault(pg); fault != nil {
		return fault
	}

	switch pg.Code {
	case "55000":
		return faultForSQLState55000(pg)
	case "42501":
		if strings.Contains(pg.Hint, "output_plugin_libraries") {
			return pluginNotAllowedFault()
		}
	case "53200":
		if IsLockTableFull(pg) {
			// Retry, because locks may be released in a moment.
			return &kafkasync.Fault{What: "the server's lock table is full", Fix: FixLocks}
		}
	case "53400": // also that of temp_file_limit
		if MatchesMessageOrRoutine(pg, "replication slots", "ReplicationSlotCreate") {
			return faults.NewRetryableFault("all replication slots are in use",
				"drop an unused slot (SELECT slot_name, active FROM pg_replication_slots), or raise max_replication_slots and restart Postgres")
		}
	case "55006": // also that of a table or a database in use
		if MatchesMessageOrRoutine(pg, "replication slot", "ReplicationSlotAcquire") {
			return faults.NewRetryableFault("the replication slot is in use by another process",
				"no action is needed if a node was just replaced (the server releases the slot within "+
					"wal_sender_timeout); otherwise stop the other process")
		}
	case "58P01":
		// This code (undefined_file) does not say which file is missing, and the cause may be
		// temporary. For example, pgoutput.so is missing for a moment during a package upgrade.
		return faults.NewRetryableFault("a file is missing on the server",
			"check the server's installation and the server log")
	}
	return faultForSQLState(pg.Code)
}

// pluginNotAllowedFault returns the Fault for an output_plugin_libraries without pgoutput. The fix
// is no statement, because that would replace the plugins of other programs.
func pluginNotAllowedFault() *kafkasync.Fault {
	return faults.NewRetryableFault("output_plugin_libraries does not list pgoutput, the plugin through which kafkasync reads the WAL",
		"add pgoutput to the list in the server's setting output_plugin_libraries, and reload Postgres; "+ManagedServerNote)
}

// LostWALFault returns a Fault if err means that the slot's WAL is gone or undecodable, else nil.
func LostWALFault(err error) *kafkasync.Fault {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return nil
	}

	lost := func(what string) *kafkasync.Fault {
		return StopFault(RiskSlotGone, step.Command(faults.NewSlot), "%s", what).WithKind(faultkind.NeedsRecovery)
	}
	switch pg.Code {
	case "55000":
		if text := pg.Message + " " + pg.Detail; !strings.Contains(text, "invalidated") && !strings.Contains(text, "can no longer") {
			return nil
		}

		what := "the replication slot was invalidated"
		if pg.Detail != "" {
			what += " (" + strings.TrimSuffix(pg.Detail, ".") + ")"
		}
		return lost(what)
	case "42704":
		if MatchesMessageOrRoutine(pg, "publication", "get_publication_oid") {
			return walOlderThanPublicationFault()
		}
		if MatchesMessageOrRoutine(pg, "slot", "ReplicationSlotAcquire") {
			return lost("the replication slot does not exist")
		}
	case "58P01":
		if MatchesMessageOrRoutine(pg, "WAL segment", "WalSndSegmentOpen") {
			return lost("the server has removed WAL that the replication slot still needs")
		}
	}
	return nil
}

// IsLockTableFull reports whether the error means that the server's shared lock table is full.
func IsLockTableFull(pg *pgconn.PgError) bool {
	// SQLSTATE 53200 means that the server is out of memory, unless the error's hint names
	// max_locks_per_transaction.
	return pg.Code == "53200" && strings.Contains(pg.Hint, "max_locks_per_transaction")
}

// MatchesMessageOrRoutine reports whether the error's message contains words, or the error was
// raised in the given C function. Messages may be translated, but function names are not.
func MatchesMessageOrRoutine(pg *pgconn.PgError, words, function string) bool {
	return pg.Routine == function || strings.Contains(pg.Message, words)
}

// WhyServerCannotSendRow returns why the server can never send a row, worded to complete the
// sentence "a row ...". It returns "" for any other error.
func WhyServerCannotSendRow(pg *pgconn.PgError) string {
	switch {
	case pg.Code == "22021" || pg.Code == "22P05":
		return "contains text that the server cannot convert to UTF-8"
	// SQLSTATE 54000 means that a limit was exceeded, although before Postgres 18 its message says
	// "out of memory". A server that is really short of memory sends 53200.
	case pg.Code == "54000" || IsAllocationOver1GBError(pg):
		return "is larger than the server's limit of 1 GB per message"
	}
	return ""
}

// IsAllocationOver1GBError reports whether the server tried to allocate more than 1 GB at once.
// Internal error messages are never translated.
func IsAllocationOver1GBError(pg *pgconn.PgError) bool {
	return strings.HasPrefix(pg.Message, "invalid memory alloc request size")
}

// faultForSQLState returns the Fault for an error that its SQLSTATE alone identifies, or nil.
func faultForSQLState(code string) *kafkasync.Fault {
	switch code {
	case "08P01":
		return faults.NewRetryableFault("the server does not support the replication protocol; is it a connection pooler?",
			fixPooler).WithKind(faultkind.Pooler)
	case "0A000":
		return faults.NewRetryableFault("the server does not support this operation; is it a standby running Postgres 15 or earlier?",
			fixStandby)
	case "25006":
		return faults.NewRetryableFault("the server is read-only", fixReadOnly+step.SQL(writableSQL))
	case "42501":
		return faults.NewRetryableFault("the role lacks a privilege", faults.Check)
	case "53100":
		return faults.NewRetryableFault("the server's disk is full", "free disk space on the database server")
	case "53300":
		return faults.NewRetryableFault("the server has no free connection or walsender",
			"close unused connections, or raise max_connections or max_wal_senders and restart Postgres")
	case "53400":
		return faults.NewRetryableFault("the statement exceeds a limit in the server's settings",
			"raise the setting that the server's message names")
	case "57014":
		return &kafkasync.Fault{What: "the server cancelled the statement"}
	case "57P01":
		return &kafkasync.Fault{What: "the server is shutting down, or an administrator terminated the connection"}
	case "57P02":
		return &kafkasync.Fault{What: "the server is restarting after a crash"}
	case CannotConnectNow:
		return &kafkasync.Fault{What: "the server is not accepting connections yet"}
	}

	switch code[:min(2, len(code))] { // the class of the code
	case "08":
		return &kafkasync.Fault{What: "the connection to the server broke"}
	case "28":
		return faults.NewRetryableFault("the server rejects the credentials",
			"correct the user in source.postgres.url, or the password in source.postgres.password")
	}
	return nil
}

// faultForSQLState55000 distinguishes the causes of SQLSTATE 55000 (object not in
// prerequisite state). The message may be translated, so it looks for setting names and protocol
// terms. An unknown cause gives a Fault of class Wait.
func faultForSQLState55000(pg *pgconn.PgError) *kafkasync.Fault {
	text := pg.Message + " " + pg.Detail
	has := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(text, w) })
	}

	switch {
	case has("wal_level"):
		return faults.NewRetryableFault("the server's WAL is not configured for logical decoding", faults.Check)
	case has("was not created in this database", "physical"):
		return &kafkasync.Fault{
			Class: kafkasync.Stop, What: "the replication slot is a physical slot, or belongs to another database",
			Fix: FixOtherSlot,
		}
	}
	return faults.NewRetryableFault("the server's state does not allow this operation", faults.Check)
}

// walOlderThanPublicationFault returns the Fault for WAL written before the publication existed.
// Decoding reads the catalog as of each change, so recreating the publication does not help.
func walOlderThanPublicationFault() *kafkasync.Fault {
	return StopFault("changes written while the publication did not exist are not published", step.Command(faults.NewSlot),
		"the server cannot decode a change in the WAL, because the publication did not exist when the change was written").
		WithKind(faultkind.NeedsRecovery)
}

// HasSQLState reports whether err is a server error with the given SQLSTATE.
func HasSQLState(err error, code string) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == code
}

// StopFault returns a Fault that stops the pipeline until an operator intervenes.
// The description is formatted as by fmt.Sprintf.
func StopFault[T string | step.List](risk string, fix T, format string, args ...any) *kafkasync.Fault {
	return new(kafkasync.Fault{Class: kafkasync.Stop, What: fmt.Sprintf(format, args...), Risk: risk}).WithFix(step.From(fix))
}

// ErrorIfServerSkippedChanges returns an error for the warning that the server skipped changes, or
// nil for any other notice. The server skips changes that were written while the publication did
// not exist. Postgres 18 and later report that with a warning instead of an error.
func ErrorIfServerSkippedChanges(m *pgproto3.NoticeResponse) error {
	if m.Routine != "LoadPublications" && !strings.Contains(m.Message, "skipped loading publication") {
		// The notice is not about skipped changes. Its text may be localized, so the condition also
		// checks Routine, the name of the server's C function that raised the notice.
		return nil
	}

	fault := walOlderThanPublicationFault()
	fault.Operation = "reading the WAL"
	fault.Cause = fault.What
	fault.What = fault.Operation + ": " + fault.Cause
	fault.Err = fmt.Errorf("%s: %s", m.Severity, m.Message)
	return source.WrapInLostError(fault)
}
