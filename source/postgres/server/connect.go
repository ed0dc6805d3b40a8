package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/peer"
)

const (
	// ConnectTimeout bounds one attempt to connect, over all hosts of the URL together.
	ConnectTimeout = 10 * time.Second
	// QueryTimeout bounds a query that waits for no lock.
	QueryTimeout = 5 * time.Second
	// CatalogTimeout bounds a comparison of the catalog. Adding a table waits for locks.
	CatalogTimeout = 30 * time.Second
	// CloseTimeout bounds the wait for the server when a connection is closed.
	CloseTimeout = time.Second
)

// Dial opens a network connection that detects a dead peer. Many queries have only the server's
// timeouts, because a busy server may be slow and slot creation waits for open transactions.
// Without the detection, they would hang when the server's host disappears.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}

	if err := peer.SetTCPUserTimeout(conn); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return documents.Metered(ctx, conn), nil
}

// Connect opens an ordinary connection. The caller ends it with Close.
func Connect(ctx context.Context, conn *pgx.ConnConfig) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	guarded := conn.Copy()
	guarded.ValidateConnect = checkProxyFirst(conn.ValidateConnect, func(ctx context.Context, c *pgconn.PgConn) error {
		return requireDedicatedBackend(ctx, c, conn)
	})

	c, err := findServer(conn, func() (*pgx.Conn, error) { return login(ctx, guarded) })
	if err != nil {
		return nil, err
	}

	if err := reapplyStartupParamsIfProxied(ctx, c.PgConn(), conn.RuntimeParams); err != nil {
		Close(ctx, c)
		return nil, err
	}
	return c, nil
}

// login opens a connection, and runs only the hooks in conn.
func login(ctx context.Context, conn *pgx.ConnConfig) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	conn, reloadErr := reloadCertificates(conn)
	ctx, done := dialOnce(ctx, &conn.Config)
	defer done()

	c, err := spaceOutRefusals(ctx, &conn.Config, func() (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, conn) })
	if err != nil {
		return nil, withCertificateReloadError(Classify(err, "connecting to the database"), reloadErr)
	}
	return c, nil
}

// reloadCertificates returns a copy of conn that trusts the current contents of the URL's CA file,
// because certificates are renewed at run time. If a TLS file cannot be read, for example during a
// renewal, the copy trusts the CAs loaded at startup and reloadErr says why. pgx itself reloads the
// client certificate.
func reloadCertificates(conn *pgx.ConnConfig) (current *pgx.ConnConfig, reloadErr error) {
	current = conn.Copy()
	now, err := pgx.ParseConfig(conn.ConnString())
	if err != nil {
		return current, err
	}

	byHost := map[string]*tls.Config{now.Host: now.TLSConfig}
	for _, f := range now.Fallbacks {
		// With sslmode=prefer or allow, one of the attempts for each host has no TLS config.
		byHost[f.Host] = cmp.Or(f.TLSConfig, byHost[f.Host])
	}

	copyTrust(current.TLSConfig, byHost[current.Host])
	for _, f := range current.Fallbacks {
		copyTrust(f.TLSConfig, byHost[f.Host])
	}
	return current, nil
}

// copyTrust copies the settings that verify the server. The config cannot be replaced as a whole,
// because pgx finds the client certificate by the config's address.
func copyTrust(to, from *tls.Config) {
	if to != nil && from != nil {
		to.RootCAs = from.RootCAs
		to.VerifyPeerCertificate = from.VerifyPeerCertificate
	}
}

// withCertificateReloadError adds the error of reloadCertificates, if any, to a connection error.
func withCertificateReloadError(err, reloadErr error) error {
	// Format reloadErr with urlFault, which omits the URL and so any password in it. Wrap err and
	// not that Fault, so that err still decides whether to retry.
	fault := urlFault(reloadErr)
	if fault == nil {
		return err
	}
	return fmt.Errorf("%s; connecting with the CAs loaded at startup also failed: %w", fault.What, err)
}

// connectWalsender opens a replication connection. The caller ends it with Close.
func connectWalsender(ctx context.Context, conn *pgconn.Config) (*pgconn.PgConn, error) {
	const doing = "connecting for replication"

	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	conn = conn.Copy()
	ctx, done := dialOnce(ctx, conn)
	defer done()

	c, err := spaceOutRefusals(ctx, conn, func() (*pgconn.PgConn, error) { return pgconn.ConnectConfig(ctx, conn) })
	if err != nil {
		return nil, Classify(err, doing)
	}

	// The connection is not read while Kafka is down, which the server would take for a dead
	// client.
	err = Classify(c.Exec(ctx, "SET tcp_user_timeout = 0").Close(), doing)
	err = cmp.Or(err, reapplyStartupParamsIfProxied(ctx, c, conn.RuntimeParams))

	// A SQL_ASCII database can contain text that is not valid UTF-8. With client_encoding UTF8, the
	// server would refuse to send a row with such text in any column, even one that we do not
	// publish. So ask for the raw bytes. Then only a published column can fail, and the error names
	// it.
	if err == nil && c.ParameterStatus("server_encoding") == "SQL_ASCII" {
		err = Classify(c.Exec(ctx, "SET client_encoding = SQL_ASCII").Close(), doing)
	}

	if err != nil {
		Close(ctx, c)
		return nil, err
	}
	return c, nil
}

// retryOnConnReset calls open, and retries if the server resets a connection that uses TLS. In TLS
// 1.3 the client finishes the handshake before the server has verified the client certificate. If
// the server rejects it while we are writing, the reset arrives before the TLS alert that gives the
// reason.
func retryOnConnReset[C any](conn *pgconn.Config, open func() (C, error)) (c C, err error) {
	for range 5 {
		c, err = open()
		if conn.TLSConfig == nil || !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
			break
		}
	}
	return c, err
}

// Close closes a connection even if ctx is done. It ignores errors, because nothing depends on
// a clean close.
func Close(ctx context.Context, c interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CloseTimeout)
	defer cancel()
	_ = c.Close(ctx)
}

// removeUnneededLibpqOptions removes options from the URL that only libpq understands, if
// kafkasync does not need them or they request the default behavior. pgx would otherwise send them
// to the server as settings. Any other such option stays, so that the server rejects it with an
// error that names the option.
func removeUnneededLibpqOptions(conn *pgx.ConnConfig) {
	for name, value := range conn.RuntimeParams {
		switch name {
		// These TCP options are not needed, because the stream's watchdog detects a dead
		// connection.
		case "keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout",
			// libpq itself ignores some of the following options.
			"sslcompression", "gsslib", "gssdelegation", "authtype", "tty",
			// The order of the hosts does not matter, because kafkasync always picks the primary.
			"load_balance_hosts",
			"fallback_application_name", "replication": // this package sets its own values
			delete(conn.RuntimeParams, name)
		case "gssencmode":
			if value != "require" {
				delete(conn.RuntimeParams, name)
			}
		}
	}
}

// rejectedURLParameterFault returns the Fault for a URL parameter that the server rejects, or nil
// for any other error. It matches only the parameter's name, because the message may be translated.
func rejectedURLParameterFault(pg *pgconn.PgError, cfg *pgconn.Config) *kafkasync.Fault {
	switch pg.Code {
	// Unknown parameter, invalid value, cannot be changed, missing privilege.
	case "42704", "22023", "55P02", "42501":
	default:
		return nil
	}

	ours := enforcedConnParameters("")
	words := strings.FieldsFunc(pg.Message, func(r rune) bool {
		return r != '_' && r != '.' && r != '-' && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})

	var refused string
	var rest []string
	for name := range cfg.RuntimeParams {
		_, fixed := ours[name]
		switch {
		case fixed || name == "replication" || name == "client_min_messages":
		case slices.Contains(words, name):
			refused = name
		default:
			rest = append(rest, name)
		}
	}

	if refused == "" {
		return nil
	}

	fault := &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the server rejects the URL parameter %s", refused),
		Fix: fmt.Sprintf("remove %s from source.postgres.url", refused), Err: errors.New(pg.Message),
	}
	if pg.Code == "42704" {
		fault.What = fmt.Sprintf("the URL parameter %s is neither a server setting nor a connection option", refused)
		fault.Err = nil
		if len(rest) > 0 {
			slices.Sort(rest)
			fault.Fix += "; also remove any of these parameters that is not a server setting: " + strings.Join(rest, ", ")
		}
	}
	return fault
}
