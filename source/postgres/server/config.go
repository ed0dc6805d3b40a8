package server

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
)

// Config holds the settings under pipelines[].source.postgres in the config file.
type Config struct {
	// URL is the connection URL, for example
	// postgres://user@host1,host2/database?sslmode=verify-full&target_session_attrs=read-write
	URL string
	// Password is separate from the URL, so that it needs no escaping. If empty, it is taken from
	// the URL or PGPASSFILE.
	Password    string
	AWSRegion   string // if set, authenticate with IAM tokens for this region
	Slot        string // default: kafkasync_<pipeline>
	Publication string // default: kafkasync_<pipeline>

	// ReadURL and ReadPassword are the connection URL and the password for a read replica. ReadURL
	// is "" if there is no replica.
	ReadURL, ReadPassword string
}

// Settings parses the URL, and sets the parameters that decoding relies on.
func Settings(cfg Config, application string) (*pgx.ConnConfig, error) {
	conn, err := bareConnConfig(cfg)
	if err != nil {
		return nil, err
	}
	conn.ValidateConnect = WithSessionSettings(conn.ValidateConnect)
	maps.Copy(conn.RuntimeParams, enforcedConnParameters(application))
	return conn, nil
}

// bareConnConfig parses the URL, and adds no session settings.
func bareConnConfig(cfg Config) (*pgx.ConnConfig, error) {
	conn, err := pgx.ParseConfig(cfg.URL)
	if err != nil {
		return nil, Classify(err, "reading source.postgres.url")
	}

	if cfg.Password != "" {
		password := renewed.Secret(cfg.Password)
		conn.Password = password()
		conn.AfterNetConnect = func(_ context.Context, own *pgconn.Config, c net.Conn) (net.Conn, error) {
			own.Password = password() // each connection has its own copy of the settings
			return c, nil
		}
	}

	if cfg.AWSRegion != "" {
		if err := useIAMAuth(conn, cfg.AWSRegion); err != nil {
			return nil, err
		}
	}

	conn.DialFunc = Dial
	requirePrimaryIfMultiHost(conn)
	splitTimeoutAmongHosts(conn, ConnectTimeout)
	removeUnneededLibpqOptions(conn)

	// Poolers in transaction mode cannot keep prepared statements.
	conn.DefaultQueryExecMode = pgx.QueryExecModeExec
	return conn, nil
}

// String formats the settings without the password and without the URL, which may
// contain one.
func (c Config) String() string {
	return fmt.Sprintf("{URL:%s Password:%s Slot:%s Publication:%s}", human.RedactSecret(c.URL), human.RedactSecret(c.Password), c.Slot, c.Publication)
}

// GoString returns the same text as String, so that %#v does not reveal secrets.
func (c Config) GoString() string { return c.String() }

// MarshalText returns the same text as String, so that encoders do not reveal secrets.
func (c Config) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// LogValue returns the same text as String, so that logs do not reveal secrets.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }
