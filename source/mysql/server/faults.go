package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Suggested remedies (Fault.Fix) that several faults share.
const (
	FixNewSlot  = faults.NewSlot
	fixNoBinlog = "start the server with log_bin=binlog, binlog_format=ROW and binlog_row_metadata=FULL; " + HostedHint
	// FixGTIDs tells the operator of a running pipeline how to enable GTIDs. `kafkasync check` uses
	// Facts.AdviceToEnableGTIDs instead, which knows the hosting provider.
	FixGTIDs = "SET PERSIST enforce_gtid_consistency = ON; SET PERSIST gtid_mode = OFF_PERMISSIVE; " +
		"SET PERSIST gtid_mode = ON_PERMISSIVE; SET PERSIST gtid_mode = ON /* " + HostedHint + " */;"
)

// StopFault returns a fault that stops the pipeline: what has happened, which changes are at risk,
// and what to do.
func StopFault[T string | step.List](what, risk string, fix T) *kafkasync.Fault {
	return new(kafkasync.Fault{Class: kafkasync.Stop, What: what, Risk: risk}).WithFix(step.From(fix))
}

// AdviceToSetVariable returns the advice to set a server variable. The advice is generic, because a
// running pipeline does not know the hosting provider.
func AdviceToSetVariable(setting string) string {
	return "SET PERSIST " + setting + " (on MariaDB, use SET GLOBAL and also edit the server's option file; " + HostedHint + ")"
}

// GrantSelectSQL returns the statement that lets a user read a table.
func GrantSelectSQL(schema, table, user string) string {
	return fmt.Sprintf("GRANT SELECT ON %s TO %s;", QuoteTable(schema, table), user)
}

// WithPipelineName inserts the pipeline's name into a Fault's suggested remedy, and returns err.
func (d *Dialer) WithPipelineName(err error) error { return faults.WithPipelineName(err, d.pipeline) }

// Classify wraps err with the name of the operation, and converts a known server error to a
// Fault. See faults.Classify.
func Classify(err error, operation string) error {
	return faults.Classify(err, operation, faultAndCauseOf)
}

// faultAndCauseOf returns the Fault for a server error, or nil if err is not recognized. The second
// result is the cause to print with the Fault.
func faultAndCauseOf(err error) (*kafkasync.Fault, error) {
	var serverErr *mysql.MyError
	switch {
	case errors.As(err, &serverErr):
		return FaultOf(serverErr), serverErr
	case errors.Is(err, mysql.ErrBadConn):
		return &kafkasync.Fault{What: "the server, or a proxy or firewall in between, has closed the connection"}, err
	}

	return nil, err
}

// FaultOf returns the fault for a server error that can occur on any connection, or nil if
// the error is unknown.
func FaultOf(serverErr *mysql.MyError) *kafkasync.Fault {
	switch serverErr.Code {
	case mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG:
		fault, _ := FaultForBinlogReadError(serverErr.Message)
		return fault
	case mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR, mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_DBACCESS_DENIED_ERROR:
		return faults.NewRetryableFault("the user lacks a privilege", faults.Check)
	case mysql.ER_MUST_CHANGE_PASSWORD, erPasswordExpired:
		// MariaDB accepts the connection, but rejects its statements.
		return faults.NewRetryableFault("the user's password has expired",
			step.SQL("ALTER USER ... IDENTIFIED BY '...' PASSWORD EXPIRE NEVER; -- if the password changes, update it in the config file and restart the node"))
	case mysql.ER_NO_BINARY_LOGGING:
		return faults.NewRetryableFault("the server writes no binary log", fixNoBinlog)
	case mysql.ER_SERVER_SHUTDOWN:
		return &kafkasync.Fault{What: "the server is shutting down"}
	case mysql.ER_QUERY_INTERRUPTED, erConnectionKilled:
		return &kafkasync.Fault{What: "an administrator, or another reader with the pipeline's server_id, has killed the connection"}
	case mysql.ER_CON_COUNT_ERROR, mysql.ER_TOO_MANY_USER_CONNECTIONS:
		return faults.NewRetryableFault("the server has reached its connection limit", "close unused connections, or raise max_connections")
	}

	return nil
}

// erConnectionKilled is a MariaDB error code for which the library has no constant.
const erConnectionKilled = 1927

// FaultForBinlogReadError returns the fault for error 1236. lost means that a needed part of the
// binlog is gone. MySQL and MariaDB use this code for every failure to send the binlog, so only the
// message, which is never localized, identifies the cause.
func FaultForBinlogReadError(text string) (fault *kafkasync.Fault, lost bool) {
	has := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(text, w) })
	}

	switch {
	case has("purged", "Could not find first log file", "could not find next log"):
		return BinlogPurgedFault(nil), true
	case has("more GTIDs than", "not in the master's binlog", "impossible position", "position > file size"):
		return LostTransactionsFault(nil), true
	case has("anonymous transaction"):
		fault = StopFault("the binlog contains transactions without a GTID, which a GTID position cannot identify",
			"the changes of these transactions", step.SQL(FixGTIDs)+" then run "+step.Command(FixNewSlot))
		fault.SQL = FixGTIDs
		return fault, false
	case has("same server_uuid/server_id", "same server_uuid", "same server_id"):
		return faults.NewRetryableFault("another binlog reader uses the pipeline's server_id",
			"if a kafkasync node was just replaced, no action is needed; otherwise set server_id to a number that no server or other binlog reader uses"), false
	case has("Binary log is not open"):
		return faults.NewRetryableFault("the server writes no binary log", fixNoBinlog), false
	case has("max_allowed_packet"):
		return faults.NewRetryableFault("a binlog event is larger than the server's max_allowed_packet", AdviceToSetVariable("max_allowed_packet = 1073741824")), false
	case has("bogus data", "truncated in the middle", "checksum", "crc check", "corrupt"):
		damaged := StopFault("the server cannot read its own binlog", "the changes in the damaged file", step.Command(FixNewSlot))
		return damaged.WithKind(faultkind.NeedsRecovery), true
	}

	return StopFault("the server refuses to send its binlog",
		"changes after the last checkpoint", "fix the cause that the server's error message names; if that is not possible, run "+step.Command(FixNewSlot)), false
}

// BinlogPurgedFault returns the fault for a purged binlog. Fault.What must stay the same, because
// repeats of a fault are recognized by that text. So it omits the missing range, which may grow
// while the pipeline waits.
func BinlogPurgedFault(missing error) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Class: kafkasync.Stop, What: "the server has purged binlog files that are still needed", Risk: "changes between the last checkpoint and the " +
			"beginning of the server's binlog",
		Kind: faultkind.NeedsRecovery, Err: missing,
	}).WithFix(step.Command(FixNewSlot))
}

// LostTransactionsFault returns the fault for a server that lacks transactions that were already
// read. missing lists them.
func LostTransactionsFault(missing error) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Class: kafkasync.Stop, What: "the server lacks transactions that were published: the server was promoted before it received " +
			"them, or was restored from a backup",
		Risk: "consumers have changes that the database has lost, and the server's newer changes may not be published",
		Err:  missing,
	}).WithFix("point the source URL at a server that has these transactions; or run " + step.Command(FixNewSlot))
}

// MismatchFault returns the fault for a server whose binlog is not a continuation of the one
// that was read.
func MismatchFault(host, why string) error {
	return redial.OtherServer(StopFault(
		fmt.Sprintf("the server at %s is not the server whose binlog the pipeline was reading: %s", host, why),
		"changes may be missed, because the last checkpoint is not a position in this server's binlog",
		"correct the source URL; or, if this server replaces the previous one, run "+step.Command(FixNewSlot),
	))
}

// HasErrorCode reports whether err is a server error with one of the codes.
func HasErrorCode(err error, codes ...uint16) bool {
	var serverErr *mysql.MyError
	return errors.As(err, &serverErr) && slices.Contains(codes, serverErr.Code)
}

// IsMissingPrivilege reports whether err is caused by a missing privilege.
func IsMissingPrivilege(err error) bool {
	return HasErrorCode(err, mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR, mysql.ER_ACCESS_DENIED_ERROR, mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_DBACCESS_DENIED_ERROR)
}

// UnloggedChangesFault returns the fault for a server that applies replicated changes without
// logging them.
func UnloggedChangesFault(host, setting string) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the server at %s replicates changes from other servers but does not write them to "+
			"its binlog: %s is OFF", host, setting),
		Risk: "the replicated changes",
	}).WithFix(step.Prose(AdviceToEditOptionFile(setting+"=ON")+", or read from the primary") + BackfillHint())
}

// BackfillHint is appended to the advice for a server that does not log replicated changes, because
// the changes that it has already applied stay missing from the binlog.
func BackfillHint() step.List {
	return "; then publish the missing changes: " + step.Command("kafkasync backfill start "+faults.Pipeline+" --table TABLE")
}

// AdviceToGrantReplication returns the statement that lets a user read the binlog.
func (d *Dialer) AdviceToGrantReplication(user string) faults.Fix {
	return faults.SQLFix("GRANT REPLICATION SLAVE, "+d.BinlogStatusPrivilege()+" ON *.* TO "+user+";", "")
}

// BinlogStatusPrivilege returns the privilege that is needed to query the end of the binlog.
func (d *Dialer) BinlogStatusPrivilege() string {
	if d.MariaDB {
		return "BINLOG MONITOR"
	}
	return "REPLICATION CLIENT"
}
