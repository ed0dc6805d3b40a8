package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"syscall"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
)

// classifyConnectError returns the error for a failed connection attempt, as a Fault if the cause
// is known.
func (d *Dialer) classifyConnectError(err error, host string) error {
	return faults.Classify(err, "connecting to "+host, func(err error) (*kafkasync.Fault, error) {
		for _, find := range []func(error) *kafkasync.Fault{d.authFault, d.tlsFault, d.networkFault} {
			fault := find(err)
			if fault == nil {
				continue
			}

			if d.tlsFault(err) != nil || isPluginRefused(err) {
				fault.WithFix(fault.FixSteps() + retriesRarely)
			}
			return fault, err
		}

		return faultAndCauseOf(err)
	})
}

func (d *Dialer) authFault(err error) *kafkasync.Fault {
	if errors.Is(err, errClearText) {
		return faults.NewRetryableFault(
			fmt.Sprintf("the server asks for the password of user %s in clear text, but its certificate is not verified", d.address.user),
			step.Prose(fmt.Sprintf("set tls=%s in source.%s.url, with ssl-ca for a private CA; or: ", tlsVerifyFull, d.Flavour))+
				step.SQL(d.adviceToSwitchAuthPlugin()))
	}
	if method := unknownMethod.FindStringSubmatch(err.Error()); method != nil {
		return faults.NewRetryableFault(fmt.Sprintf("the server requires user %s to authenticate with %s, which is not supported", d.address.user, method[1]), step.SQL(d.adviceToSwitchAuthPlugin()))
	}

	serverErr, ok := errors.AsType[*mysql.MyError](err)
	if !ok {
		return nil
	}

	switch serverErr.Code {
	case mysql.ER_ACCESS_DENIED_ERROR, erAccessDeniedNoPassword:
		if d.address.iam != nil {
			return faults.NewRetryableFault("the server rejects the IAM token of user "+d.address.user,
				step.SQL("ALTER USER "+quote.MySQLAccount(d.address.user, "%")+" IDENTIFIED WITH AWSAuthenticationPlugin AS 'RDS'; "+
					"-- also enable IAM authentication on the instance, allow rds-db:connect in the IAM policy, and check aws_iam_region"))
		}
		if strings.HasSuffix(d.address.currentPassword(), "\n") {
			return faults.NewRetryableFault(fmt.Sprintf("the server rejects user %s or the password, which ends with a line break", d.address.user),
				fmt.Sprintf("remove the line break from source.%s.password, or from the variable that it refers to, and restart the node", d.Flavour)).
				WithKind(faultkind.DatabaseLogin)
		}
		return faults.NewRetryableFault(fmt.Sprintf("the server rejects user %s or the password", d.address.user),
			fmt.Sprintf("set source.%s.password to the user's password, and restart the node (or update its ${file:...}); "+
				"if the user does not exist, create it as described in docs/get-started/mysql.md", d.Flavour)).
			WithKind(faultkind.DatabaseLogin)
	case erPluginNotLoaded: // MySQL 8.4 disables mysql_native_password, and 9.0 removes it
		return faults.NewRetryableFault(fmt.Sprintf("the account of user %s has an authentication plugin that the server has not loaded", d.address.user),
			step.SQL(d.adviceToSwitchAuthPlugin()))
	case erLocked, erLockedMariaDB, erBlocked:
		return faults.NewRetryableFault(fmt.Sprintf("the account of user %s is locked", d.address.user),
			step.SQL("ALTER USER "+quote.MySQLAccount(d.address.user, "%")+" ACCOUNT UNLOCK; -- replace '%' with the host of the user's account"))
	case mysql.ER_HOST_NOT_PRIVILEGED:
		return faults.NewRetryableFault("the server has no user account that is allowed to connect from this host",
			step.SQL("CREATE USER "+quote.MySQLAccount(d.address.user, "%")+" IDENTIFIED BY '...';"))
	case mysql.ER_HOST_IS_BLOCKED:
		return faults.NewRetryableFault("the server has blocked this machine after too many failed connections", "run FLUSH HOSTS on the server (on MySQL 8.4 or later: TRUNCATE performance_schema.host_cache)")
	case erSecureTransportRequired:
		return faults.NewRetryableFault("the server accepts only TLS connections", fmt.Sprintf("set tls=%s in source.%s.url", tlsVerifyFull, d.Flavour))
	}

	return nil
}

// unknownMethod matches the library's error for an authentication plugin that it does not know.
var unknownMethod = regexp.MustCompile(`auth plugin (?:name )?'([^']*)'`)

// adviceToSwitchAuthPlugin returns the statement that switches the user to a supported
// authentication plugin.
func (d *Dialer) adviceToSwitchAuthPlugin() string {
	user := quote.MySQLAccount(d.address.user, "%")
	if d.MariaDB {
		return "ALTER USER " + user + " IDENTIFIED VIA mysql_native_password USING PASSWORD('...'); " +
			"-- or VIA ed25519, if that plugin is installed; replace '%' with the host of the user's account"
	}

	return "ALTER USER " + user + " IDENTIFIED WITH caching_sha2_password BY '...'; -- replace '%' with the host of the user's account"
}

const (
	erPluginNotLoaded         = 1524
	erAccessDeniedNoPassword  = 1698
	erPasswordExpired         = 1862
	erLocked                  = 3118
	erSecureTransportRequired = 3159
	erBlocked                 = 3955 // after too many wrong passwords
	erLockedMariaDB           = 4151
)

func (d *Dialer) tlsFault(err error) *kafkasync.Fault {
	url := fmt.Sprintf("source.%s.url", d.Flavour)

	if host, ok := errors.AsType[x509.HostnameError](err); ok {
		return faults.NewRetryableFault("the server's certificate is not valid for the host "+host.Host,
			"use a name from the certificate as the host in "+url+", or give the server a certificate for this host; or set tls=verify-ca, which does not check the name")
	}

	fixes := faults.CertificateFixes{
		UnknownCA:      "set ssl-ca in " + url + " to the certificate file of the CA that signed the server's certificate",
		Expired:        "renew the certificate on the server, or correct the clock of this machine",
		ClientRejected: "set ssl-cert and ssl-key in " + url + " to a certificate signed by a CA that the server trusts",
	}
	switch fault := fixes.Diagnose(err); {
	case fault != nil:
		return fault
	case faults.IsHandshakeRefused(err):
		return faults.NewRetryableFault("the server's TLS configuration does not match the TLS settings in the URL", "correct tls, ssl-ca, ssl-cert and ssl-key in "+url+", or the server's certificate")
	case isTLSUnsupported(err):
		return faults.NewRetryableFault("the server does not accept TLS",
			"give the server a certificate (ssl_cert, ssl_key); or, on a trusted network, set tls=disabled in "+url)
	}

	return nil
}

// isTLSUnsupported reports whether err is the library's untyped error for a server without TLS.
func isTLSUnsupported(err error) bool { return strings.Contains(err.Error(), "does not support TLS") }

func (d *Dialer) networkFault(err error) *kafkasync.Fault {
	url := fmt.Sprintf("source.%s.url", d.Flavour)
	var dns *net.DNSError
	var timeout net.Error
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return &kafkasync.Fault{
			What:        "nothing is listening at the server's address",
			Fix:         "start the server, or correct host and port in " + url,
			Unreachable: true,
		}
	case errors.As(err, &dns):
		fault := &kafkasync.Fault{What: fmt.Sprintf("the name %s cannot be resolved", dns.Name), Unreachable: true}
		if dns.IsNotFound {
			fault.Class = kafkasync.Wait
			fault.Fix = "correct the host in " + url + ", or add a DNS record for that host"
		}

		return fault
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, context.DeadlineExceeded), strings.Contains(err.Error(), "i/o timeout"):
		// go-mysql keeps only the text of a read error, so a read timeout must be matched by text.
		return faults.NoResponseFault(kafkasync.Retry, url, nil)
	}

	return nil
}
