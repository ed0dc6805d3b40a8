package server

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
)

// urlFault returns the Fault for a URL that cannot be parsed, nil for any other error. It leaves
// out pgx's message, which quotes the URL: pgx cannot reliably remove the password from it.
func urlFault(err error) *kafkasync.Fault {
	var parse *pgconn.ParseConfigError
	if !errors.As(err, &parse) {
		return nil
	}

	// The cause of a TLS error is safe to show: the only parts of the URL in it are file names.
	if cause := parse.Unwrap(); cause != nil && strings.HasSuffix(parse.Error(), "failed to configure TLS ("+cause.Error()+")") {
		fix := "correct sslmode, sslrootcert, sslcert and sslkey in source.postgres.url, or the files that they name"
		if strings.Contains(cause.Error(), `both "sslcert" and "sslkey"`) { // pgx has no error type
			fix += "; if sslcert is the CA file, as in Prisma, rename it to sslrootcert"
		}

		return &kafkasync.Fault{Class: kafkasync.Stop, What: "the TLS settings of the URL cannot be used: " + cause.Error(), Fix: fix}
	}

	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: "the URL cannot be parsed; the expected form is postgres://user@host:port/database?sslmode=verify-full",
		Fix: "correct source.postgres.url, and put the password in source.postgres.password instead of in the URL",
	}
}

// loginFault returns the Fault for a server error during connection startup, or nil if the error is
// unknown. The Fault names the role and the database.
func loginFault(pg *pgconn.PgError, cfg *pgconn.Config) *kafkasync.Fault {
	role := QuoteName(cfg.User)
	if fault := cmp.Or(rejectedURLParameterFault(pg, cfg), iamFault(pg, cfg)); fault != nil {
		return fault
	}

	switch pg.Code {
	case "08P01":
		if strings.Contains(pg.Message, "startup parameter") {
			// Postgres accepts all our startup parameters, so this error comes from a pooler.
			return faults.NewRetryableFault("the URL points to a connection pooler, not to Postgres itself", fixPooler).WithKind(faultkind.Pooler)
		}
	case "28P01":
		fix := "set source.postgres.password to the role's password and restart kafkasync (or update its ${file:...}); or run: " +
			step.SQL("ALTER ROLE "+role+" PASSWORD '...';")
		if cfg.Password == "" {
			return faults.NewRetryableFault(fmt.Sprintf("the server requires a password for role %s, but none is configured", cfg.User), fix).
				WithKind(faultkind.DatabaseLogin)
		}
		if strings.HasSuffix(cfg.Password, "\n") {
			return faults.NewRetryableFault(fmt.Sprintf("the server rejects the password of role %s, which ends with a line break", cfg.User),
				"remove the line break from source.postgres.password, or from the variable that it refers to, and restart kafkasync").
				WithKind(faultkind.DatabaseLogin)
		}
		// The server does not tell the client whether the password is wrong or expired.
		return faults.NewRetryableFault(fmt.Sprintf("the server rejects the password of role %s: the password is wrong, or has expired", cfg.User),
			fix+step.SQL(" -- if it has expired: "+SQLToDisablePasswordExpiry(cfg.User))).WithKind(faultkind.DatabaseLogin)
	case "28000":
		return authorizationFault(pg, cfg)
	case "3D000":
		return faults.NewRetryableFault(fmt.Sprintf("there is no database %s", cfg.Database), "correct the database name in source.postgres.url")
	case "42501":
		if strings.Contains(pg.Detail, "CONNECT") {
			return faults.SQLFix(fmt.Sprintf("GRANT CONNECT ON DATABASE %s TO %s;", QuoteName(cfg.Database), role), "").
				ToRetryableFault(fmt.Sprintf("role %s is not allowed to connect to database %s", cfg.User, cfg.Database))
		}
		return providerForHost(cfg.Host).GrantReplicationFix(cfg.User).ToRetryableFault(fmt.Sprintf("role %s lacks the replication privilege", cfg.User))
	}
	return nil
}

// SQLToDisablePasswordExpiry returns the statement that keeps a role's password valid.
func SQLToDisablePasswordExpiry(role string) string {
	return "ALTER ROLE " + QuoteName(role) + " VALID UNTIL 'infinity';"
}

// authorizationFault distinguishes the causes of SQLSTATE 28000 by the message text. If the message
// is translated, only the name pg_hba.conf can be recognized. The default fix therefore lists the
// remedies for the other causes.
func authorizationFault(pg *pgconn.PgError, cfg *pgconn.Config) *kafkasync.Fault {
	fault := &kafkasync.Fault{Class: kafkasync.Wait}
	at := providerForHost(cfg.Host)

	switch {
	case strings.Contains(pg.Message, "pg_hba.conf"):
		fault.What = fmt.Sprintf("pg_hba.conf does not allow role %s to connect to database %s from this machine", cfg.User, cfg.Database)
		fault.Fix = "add this line at the top of pg_hba.conf and reload Postgres: " + suggestHBALine(pg, cfg) + " # " + ManagedServerNote
		if at.Name != "" {
			fault.Fix = at.FormatAdvice("allow this machine through the server's firewall, and enable logical replication")
		}
		if !triesTLS(cfg) {
			fault.What += " without TLS"
			fault.Fix = "set sslmode=verify-full in source.postgres.url; or, on a trusted network, " + fault.Fix
		}
	case strings.Contains(pg.Message, "does not exist"):
		fault.What = fmt.Sprintf("there is no role %s", cfg.User)
		fault.WithFix(step.SQL(at.createRoleSQL(cfg.User)))
	case strings.Contains(pg.Message, "certificate"):
		fault.What = fmt.Sprintf("the server requires a client certificate for role %s", cfg.User)
		fault.Fix = "set sslcert and sslkey in source.postgres.url to a certificate whose common name is the role, " +
			"signed by a CA in the server's ssl_ca_file; or choose another authentication method in pg_hba.conf"
	default:
		fault.What = fmt.Sprintf("the server does not let role %s log in", cfg.User)
		sql := "ALTER ROLE " + QuoteName(cfg.User) + " LOGIN; -- or choose another authentication method in pg_hba.conf"
		if !strings.Contains(pg.Message, "not permitted") {
			sql += "; or, if there is no such role: " + at.createRoleSQL(cfg.User)
		}
		fault.WithFix(step.SQL(sql))
	}
	return fault
}

func triesTLS(cfg *pgconn.Config) bool {
	return cfg.TLSConfig != nil || slices.ContainsFunc(cfg.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig != nil })
}

// suggestHBALine returns the line of pg_hba.conf that would have allowed the connection. The
// server's message holds the client address that it saw, in quotes that differ between languages.
func suggestHBALine(pg *pgconn.PgError, cfg *pgconn.Config) string {
	kind := "local"
	address := ""

	for _, word := range strings.FieldsFunc(pg.Message, func(r rune) bool { return !strings.ContainsRune("0123456789abcdef.:", r) }) {
		ip := net.ParseIP(word)
		if ip == nil {
			continue
		}

		bits := 128
		if ip.To4() != nil {
			bits = 32
		}

		kind = "host"
		address = fmt.Sprintf(" %s/%d", ip, bits)
		break
	}

	return fmt.Sprintf("%s %s %s%s scram-sha-256",
		kind, pgx.Identifier{cfg.Database}.Sanitize(), pgx.Identifier{cfg.User}.Sanitize(), address)
}

// networkFault returns the Fault for a failed connection, nil if the cause is not known. If several
// servers or addresses were tried, it reports the most helpful cause: a standby or a bad
// certificate rather than another server that is down.
func networkFault(err error) *kafkasync.Fault {
	if errors.Is(err, pgconn.ErrReadOnlyConnection) || errors.Is(err, pgconn.ErrStandbyConnection) {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: "no server in the URL accepts writes",
			Fix:         "if a failover is in progress, wait for it to finish; otherwise add the primary to source.postgres.url",
			Unreachable: true, // servers answer, but none is the primary
		}
	}
	if errors.Is(err, ErrOtherServer) {
		return &kafkasync.Fault{
			What: "the URL now points to a different server",
			Fix:  "no action is needed after a failover: the pipeline restarts on the new primary",
		}
	}

	if errors.Is(err, ErrPooled) {
		return faults.NewRetryableFault("there is a connection pooler in front of the server", fixPooler).WithKind(faultkind.Pooler)
	}
	if fault := tlsFault(err); fault != nil {
		return fault
	}

	if errors.Is(err, syscall.ECONNREFUSED) {
		return &kafkasync.Fault{
			What:        "nothing is listening at the server's address",
			Fix:         "start Postgres, or correct host and port in source.postgres.url",
			Unreachable: true,
		}
	}

	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		fault := &kafkasync.Fault{What: fmt.Sprintf("the host name %s cannot be resolved", dns.Name), Unreachable: true}
		if dns.IsNotFound {
			fault.Class = kafkasync.Wait
			fault.Fix = "correct the host in source.postgres.url, or fix its DNS record"
		}
		return fault
	}

	if _, ok := errors.AsType[*pgconn.ConnectError](err); ok && pgconn.Timeout(err) {
		return faults.NoResponseFault(kafkasync.Retry, "source.postgres.url", nil)
	}

	// With sslmode=prefer, pgx retries without TLS, and the error of that attempt is the cause.
	// OneLine then leaves the refusal out.
	if strings.Contains(OneLine(err).Error(), refusedTLS) {
		return faults.NewRetryableFault("the server does not accept TLS",
			"enable TLS on the server (ssl = on, ssl_cert_file, ssl_key_file); "+
				"or, on a trusted network, set sslmode=disable in source.postgres.url")
	}
	return nil
}

// refusedTLS is part of pgx's error when the server does not support TLS. pgx has no error type for
// this.
const refusedTLS = "server refused TLS connection"

// distinctConnectErrorTexts returns the distinct errors of the connection attempts. With
// sslmode=prefer or allow, pgx tries each address with and without TLS. A refusal of TLS is omitted
// if the address was also tried without TLS, because the refusal is then not the cause.
func distinctConnectErrorTexts(attempts []error) []string {
	var texts []string
	hasOtherError := map[string]bool{} // by address: it has an error besides a refusal of TLS

	for _, attempt := range attempts {
		text := JoinLines(attempt.Error())
		texts = slicesx.AppendNew(texts, text)
		hasOtherError[addressInConnectError(text)] = hasOtherError[addressInConnectError(text)] || !strings.Contains(text, refusedTLS)
	}

	return slices.DeleteFunc(texts, func(text string) bool {
		return strings.Contains(text, refusedTLS) && hasOtherError[addressInConnectError(text)]
	})
}

// addressInConnectError returns the address that prefixes pgx's error for a connection attempt.
func addressInConnectError(errorText string) string {
	address, _, _ := strings.Cut(errorText, ": ")
	return address
}

// tlsFault returns the Fault for a failed TLS handshake, nil for any other error.
func tlsFault(err error) *kafkasync.Fault {
	if host, ok := errors.AsType[x509.HostnameError](err); ok {
		return faults.NewRetryableFault(fmt.Sprintf("the server's certificate is not valid for the host %s; it is valid for %s",
			host.Host, certificateHostNames(host.Certificate)),
			"use a name from the certificate as the host in source.postgres.url, or give the server a certificate for this host; "+
				"or set sslmode=verify-ca, which skips the host name check")
	}

	fixes := faults.CertificateFixes{
		UnknownCA:      "set sslrootcert in source.postgres.url to the certificate file of the CA that signed the server's certificate",
		Expired:        "renew the server's certificate (ssl_cert_file) and run SELECT pg_reload_conf(); or correct the clock of this machine",
		ClientRejected: "set sslcert and sslkey in source.postgres.url to a certificate that is signed by a CA in the server's ssl_ca_file and has not expired",
	}
	switch fault := fixes.Diagnose(err); {
	case fault != nil:
		return fault
	case faults.IsHandshakeRefused(err), errors.As(err, new(tls.RecordHeaderError)):
		return faults.NewRetryableFault("the TLS handshake with the server failed",
			"correct sslmode, sslrootcert, sslcert and sslkey in source.postgres.url, or the server's certificate")
	case strings.Contains(err.Error(), "channel binding required"): // pgx has no error type
		return faults.NewRetryableFault("the URL requires channel binding, but the server did not use it",
			"set sslmode=verify-full and store the role's password as scram-sha-256; or remove channel_binding=require from source.postgres.url")
	}
	return nil
}

// certificateHostNames lists the host names and addresses in a certificate.
func certificateHostNames(cert *x509.Certificate) string {
	all := slices.Concat(cert.DNSNames, slicesx.Map(cert.IPAddresses, net.IP.String))
	if len(all) == 0 {
		return "no host at all (it has no subjectAltName)"
	}
	return findings.JoinNames(all)
}
