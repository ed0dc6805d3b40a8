package mysql

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Suggested remedies (Fault.Fix) that several faults share.
const (
	fixNewSlot  = faults.NewSlot
	fixNoBinlog = "start the server with log_bin=binlog, binlog_format=ROW and binlog_row_metadata=FULL; " + hostedServerHint
	// fixGTIDs tells the operator of a running pipeline how to enable GTIDs. `kafkasync check` uses
	// serverFacts.adviceToEnableGTIDs instead, which knows the hosting provider.
	fixGTIDs = "SET PERSIST enforce_gtid_consistency = ON; SET PERSIST gtid_mode = OFF_PERMISSIVE; " +
		"SET PERSIST gtid_mode = ON_PERMISSIVE; SET PERSIST gtid_mode = ON /* " + hostedServerHint + " */;"
)

// adviceToSetVariable returns the advice to set a server variable. The advice is generic, because a
// running pipeline does not know the hosting provider.
func adviceToSetVariable(setting string) string {
	return "SET PERSIST " + setting + " (on MariaDB, use SET GLOBAL and also edit the server's option file; " + hostedServerHint + ")"
}

// buildGrantSelectSQL returns the statement that lets a user read a table.
func buildGrantSelectSQL(schema, table, user string) string {
	return fmt.Sprintf("GRANT SELECT ON %s TO %s;", quoteTable(schema, table), user)
}

// withPipelineName inserts the pipeline's name into a Fault's suggested remedy, and returns err.
func (d *dialer) withPipelineName(err error) error { return faults.WithPipelineName(err, d.pipeline) }

// classifyError wraps err with the name of the operation, and converts a known server error to a
// Fault. See faults.Classify.
func classifyError(err error, operation string) error {
	return faults.Classify(err, operation, faultAndCauseOf)
}

// faultAndCauseOf returns the Fault for a server error, or nil if err is not recognized. The second
// result is the cause to print with the Fault.
func faultAndCauseOf(err error) (*kafkasync.Fault, error) {
	var serverErr *mysql.MyError
	switch {
	case errors.As(err, &serverErr):
		return serverErrorFault(serverErr), serverErr
	case errors.Is(err, mysql.ErrBadConn):
		return &kafkasync.Fault{What: "the server, or a proxy or firewall in between, has closed the connection"}, err
	}
	return nil, err
}

// serverErrorFault returns the fault for a server error that can occur on any connection, or nil if
// the error is unknown.
func serverErrorFault(serverErr *mysql.MyError) *kafkasync.Fault {
	switch serverErr.Code {
	case mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG:
		fault, _ := faultForBinlogReadError(serverErr.Message)
		return fault
	case mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR, mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_DBACCESS_DENIED_ERROR:
		return faults.NewRetryableFault("the user lacks a privilege", faults.Check)
	case mysql.ER_MUST_CHANGE_PASSWORD, erPasswordExpired:
		// MariaDB accepts the connection, but rejects its statements.
		return faults.NewRetryableFault("the user's password has expired",
			"ALTER USER ... IDENTIFIED BY '...' PASSWORD EXPIRE NEVER; -- if the password changes, update it in the config file and restart the node")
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

// faultForBinlogReadError returns the fault for error 1236. lost means that a needed part of the
// binlog is gone. MySQL and MariaDB use this code for every failure to send the binlog, so only the
// message, which is never localized, identifies the cause.
func faultForBinlogReadError(text string) (fault *kafkasync.Fault, lost bool) {
	has := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(text, w) })
	}
	stop := func(what, risk, fix string) *kafkasync.Fault {
		return &kafkasync.Fault{Class: kafkasync.Stop, What: what, Risk: risk, Fix: fix}
	}
	switch {
	case has("purged", "Could not find first log file", "could not find next log"):
		return binlogPurgedFault(nil), true
	case has("more GTIDs than", "not in the master's binlog", "impossible position", "position > file size"):
		return lostTransactionsFault(nil), true
	case has("anonymous transaction"):
		fault = stop("the binlog contains transactions without a GTID, which a GTID position cannot identify",
			"the changes of these transactions", fixGTIDs+" then run "+fixNewSlot)
		fault.SQL = fixGTIDs
		return fault, false
	case has("same server_uuid/server_id", "same server_uuid", "same server_id"):
		return faults.NewRetryableFault("another binlog reader uses the pipeline's server_id",
			"if a kafkasync node was just replaced, no action is needed; otherwise set server_id to a number that no server or other binlog reader uses"), false
	case has("Binary log is not open"):
		return faults.NewRetryableFault("the server writes no binary log", fixNoBinlog), false
	case has("max_allowed_packet"):
		return faults.NewRetryableFault("a binlog event is larger than the server's max_allowed_packet", adviceToSetVariable("max_allowed_packet = 1073741824")), false
	case has("bogus data", "truncated in the middle", "checksum", "crc check", "corrupt"):
		return stop("the server cannot read its own binlog", "the changes in the damaged file", fixNewSlot), true
	}
	return stop("the server refuses to send its binlog",
		"changes after the last checkpoint", "fix the cause that the server's error message names; if that is not possible, run "+fixNewSlot), false
}

// binlogPurgedFault returns the fault for a purged binlog. Fault.What must stay the same, because
// repeats of a fault are recognized by that text. So it omits the missing range, which may grow
// while the pipeline waits.
func binlogPurgedFault(missing error) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: "the server has purged binlog files that are still needed", Risk: "changes between the last checkpoint and the " +
			"beginning of the server's binlog",
		Fix: fixNewSlot, Err: missing,
	}
}

// lostTransactionsFault returns the fault for a server that lacks transactions that were already
// read. missing lists them.
func lostTransactionsFault(missing error) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: "the server lacks transactions that were published: the server was promoted before it received " +
			"them, or was restored from a backup",
		Risk: "consumers have changes that the database has lost, and the server's newer changes may not be published",
		Fix:  "point the source URL at a server that has these transactions; or run " + fixNewSlot, Err: missing,
	}
}

// serverMismatchFault returns the fault for a server whose binlog is not a continuation of the one
// that was read.
func serverMismatchFault(host, why string) error {
	return redial.OtherServer(&kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the server at %s is not the server whose binlog the pipeline was reading: %s", host, why),
		Risk: "changes may be missed, because the last checkpoint is not a position in this server's binlog",
		Fix:  "correct the source URL; or, if this server replaces the previous one, run " + fixNewSlot,
	})
}

// classifyConnectError returns the error for a failed connection attempt, as a Fault if the cause
// is known.
func (d *dialer) classifyConnectError(err error, host string) error {
	return faults.Classify(err, "connecting to "+host, func(err error) (*kafkasync.Fault, error) {
		for _, find := range []func(error) *kafkasync.Fault{d.authFault, d.tlsFault, d.networkFault} {
			if fault := find(err); fault != nil {
				return fault, err
			}
		}
		return faultAndCauseOf(err)
	})
}

func (d *dialer) authFault(err error) *kafkasync.Fault {
	if method := unknownMethod.FindStringSubmatch(err.Error()); method != nil {
		return faults.NewRetryableFault(fmt.Sprintf("the server requires user %s to authenticate with %s, which is not supported", d.address.user, method[1]), d.adviceToSwitchAuthPlugin())
	}
	var serverErr *mysql.MyError
	if !errors.As(err, &serverErr) {
		return nil
	}
	switch serverErr.Code {
	case mysql.ER_ACCESS_DENIED_ERROR, erAccessDeniedNoPassword:
		if d.address.iam != nil {
			return faults.NewRetryableFault("the server rejects the IAM token of user "+d.address.user,
				"ALTER USER "+quoteForDisplay(d.address.user)+"@'%' IDENTIFIED WITH AWSAuthenticationPlugin AS 'RDS'; "+
					"-- also enable IAM authentication on the instance, allow rds-db:connect in the IAM policy, and check aws_iam_region")
		}
		return faults.NewRetryableFault(fmt.Sprintf("the server rejects user %s or the password", d.address.user),
			fmt.Sprintf("set source.%s.password to the user's password, and restart the node (or update its ${file:...}); "+
				"if the user does not exist, create it as described in docs/get-started/mysql.md", d.flavour))
	case erLocked, erLockedMariaDB, erBlocked:
		return faults.NewRetryableFault(fmt.Sprintf("the account of user %s is locked", d.address.user),
			"ALTER USER "+quoteForDisplay(d.address.user)+"@'%' ACCOUNT UNLOCK; -- replace '%' with the host of the user's account")
	case mysql.ER_HOST_NOT_PRIVILEGED:
		return faults.NewRetryableFault("the server has no user account that is allowed to connect from this host",
			"CREATE USER '"+d.address.user+"'@'%' IDENTIFIED BY '...';")
	case mysql.ER_HOST_IS_BLOCKED:
		return faults.NewRetryableFault("the server has blocked this machine after too many failed connections", "run FLUSH HOSTS on the server (on MySQL 8.4 or later: TRUNCATE performance_schema.host_cache)")
	case erSecureTransportRequired:
		return faults.NewRetryableFault("the server accepts only TLS connections", fmt.Sprintf("set tls=%s in source.%s.url", tlsVerifyFull, d.flavour))
	}
	return nil
}

// unknownMethod matches the library's error for an authentication plugin that it does not know.
var unknownMethod = regexp.MustCompile(`auth plugin (?:name )?'([^']*)'`)

// adviceToSwitchAuthPlugin returns the statement that switches the user to a supported
// authentication plugin.
func (d *dialer) adviceToSwitchAuthPlugin() string {
	user := quoteForDisplay(d.address.user) + "@'%'"
	if d.mariaDB() {
		return "ALTER USER " + user + " IDENTIFIED VIA mysql_native_password USING PASSWORD('...'); " +
			"-- or VIA ed25519, if that plugin is installed; replace '%' with the host of the user's account"
	}
	return "ALTER USER " + user + " IDENTIFIED WITH caching_sha2_password BY '...'; -- replace '%' with the host of the user's account"
}

const (
	erAccessDeniedNoPassword  = 1698
	erPasswordExpired         = 1862
	erLocked                  = 3118
	erSecureTransportRequired = 3159
	erBlocked                 = 3955 // after too many wrong passwords
	erLockedMariaDB           = 4151
)

func (d *dialer) tlsFault(err error) *kafkasync.Fault {
	var (
		host    x509.HostnameError
		unknown x509.UnknownAuthorityError
		invalid x509.CertificateInvalidError
		verify  *tls.CertificateVerificationError
		network *net.OpError
	)
	url := fmt.Sprintf("source.%s.url", d.flavour)
	switch {
	case errors.As(err, &host):
		return faults.NewRetryableFault("the server's certificate is not valid for the host "+host.Host,
			"use a name from the certificate as the host in "+url+", or give the server a certificate for this host; or set tls=verify-ca, which does not check the name")
	case errors.As(err, &unknown):
		return faults.NewRetryableFault("the server's certificate is not signed by a trusted CA",
			"set ssl-ca in "+url+" to the certificate file of the CA that signed the server's certificate")
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return faults.NewRetryableFault("the server's certificate has expired, or is not valid yet", "renew the certificate on the server, or correct the clock of this machine")
	case errors.As(err, &network) && network.Op == "remote error" && strings.Contains(network.Error(), "certificate"):
		return faults.NewRetryableFault("the server rejects the client certificate of kafkasync", "set ssl-cert and ssl-key in "+url+" to a certificate signed by a CA that the server trusts")
	case errors.As(err, &verify), errors.As(err, &invalid), errors.As(err, &network) && network.Op == "remote error":
		return faults.NewRetryableFault("the server's TLS configuration does not match the TLS settings in the URL", "correct tls, ssl-ca, ssl-cert and ssl-key in "+url+", or the server's certificate")
	case isTLSUnsupported(err):
		return faults.NewRetryableFault("the server does not accept TLS",
			"give the server a certificate (ssl_cert, ssl_key); or, on a trusted network, set tls=disabled in "+url)
	}
	return nil
}

func (d *dialer) networkFault(err error) *kafkasync.Fault {
	url := fmt.Sprintf("source.%s.url", d.flavour)
	var dns *net.DNSError
	var timeout net.Error
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return &kafkasync.Fault{
			What: "nothing is listening at the server's address",
			Fix:  "start the server, or correct host and port in " + url, Unreachable: true,
		}
	case errors.As(err, &dns):
		fault := &kafkasync.Fault{What: fmt.Sprintf("the name %s cannot be resolved", dns.Name), Unreachable: true}
		if dns.IsNotFound {
			fault.Class, fault.Fix = kafkasync.Wait, "correct the host in "+url+", or add a DNS record for that host"
		}
		return fault
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, context.DeadlineExceeded), strings.Contains(err.Error(), "i/o timeout"):
		// go-mysql keeps only the text of a read error, so a read timeout must be matched by text.
		return &kafkasync.Fault{
			What: "the server does not respond", Fix: "correct host and port in " + url + ", or allow the connection through the firewall", Unreachable: true,
		}
	}
	return nil
}
