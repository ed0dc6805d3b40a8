package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
)

// Connector opens connections to a Postgres database that a store writes to. They have the
// same URL syntax, authentication and text formats as the connections of a Source.
type Connector struct {
	conn *pgx.ConnConfig // has all settings as startup parameters
	bare *pgx.ConnConfig // has only those of the URL, and client_encoding
}

// durableSQL restores the session's default synchronous_commit, but raises "off" to "local". It
// undoes sessionSQL, which stops commits from waiting for a synchronous standby. A Connector writes
// documents to a database, and an acknowledged write must survive a crash or a failover.
const durableSQL = `SELECT set_config(name, CASE reset_val WHEN 'off' THEN 'local' ELSE reset_val END, false)
	FROM pg_settings WHERE name = 'synchronous_commit'`

// NewConnector validates the connection settings of cfg. It does not connect. settings are added to
// each session.
func NewConnector(cfg Config, application string, settings map[string]string) (*Connector, error) {
	conn, err := Settings(cfg, application)
	if err != nil {
		return nil, rewordErrorForTargetDatabase(err)
	}

	maps.Copy(conn.RuntimeParams, settings)
	conn.AfterConnect = func(ctx context.Context, c *pgconn.PgConn) error { return c.Exec(ctx, durableSQL).Close() }

	bare, err := bareConnConfig(cfg)
	if err != nil {
		return nil, rewordErrorForTargetDatabase(err)
	}

	// PgBouncer would pass the name on to its next client that has none.
	delete(bare.RuntimeParams, "application_name")
	bare.RuntimeParams["client_encoding"] = "UTF8"
	return &Connector{conn, bare}, nil
}

// Connect opens a connection that has the settings for its lifetime. Unlike Open, it rejects a
// pooler that shares backends.
func (c *Connector) Connect(ctx context.Context) (*pgx.Conn, error) {
	conn, err := Connect(ctx, c.conn)
	return conn, rewordErrorForTargetDatabase(err)
}

// SameDatabase reports whether two URLs name the same database, and have a host and port in common.
func SameDatabase(a, b string) bool {
	others := DatabaseAddresses(b)
	return slices.ContainsFunc(DatabaseAddresses(a), func(address string) bool { return slices.Contains(others, address) })
}

// DatabaseAddresses returns HOST:PORT/DATABASE for each host of a URL, or nil if the URL is
// invalid. It does not resolve host names, except localhost.
func DatabaseAddresses(url string) (all []string) {
	cfg, err := pgconn.ParseConfig(url)
	if err != nil {
		return nil
	}

	for _, f := range append(cfg.Fallbacks, &pgconn.FallbackConfig{Host: cfg.Host, Port: cfg.Port}) {
		host := strings.ToLower(f.Host)
		if host == "127.0.0.1" || host == "::1" {
			host = "localhost"
		}
		all = append(all, fmt.Sprintf("%s:%d/%s", host, f.Port, cmp.Or(cfg.Database, cfg.User)))
	}
	return all
}

// rewordErrorForTargetDatabase rewrites an error that names config keys of the source database, so
// that it names the corresponding keys of a store.
func rewordErrorForTargetDatabase(err error) error {
	if err == nil {
		return nil
	}

	keys := strings.NewReplacer("source.postgres.", "the store's postgres.")
	doing, fault := kafkasync.FaultOf(err)
	fault.What = keys.Replace(fault.What)
	fault.Fix = keys.Replace(fault.Fix)
	fault.SQL = ""
	return fmt.Errorf("%s%w", keys.Replace(doing), &fault)
}
