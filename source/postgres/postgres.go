// Package postgres is the change data capture source for Postgres. It reads the WAL through logical
// replication, with the pgoutput plugin and protocol version 2.
//
// A position is always the end of a transaction, or the end of a WAL range without changes for this
// pipeline. The stream sends feedback at least every 10 seconds, even inside a huge transaction,
// and the reported flush LSN never passes the last confirmed position. Memory does not grow with
// the size of a transaction: a large transaction is streamed while in progress, and is spooled to a
// file beyond 16 MiB.
//
// The package never creates, alters or writes a table, and never drops a usable slot. It publishes
// no table whose UPDATE and DELETE would then fail for the application, and removes a table from
// the publication when they do fail. Values of unknown types are passed on in the server's text
// format.
//
// Start reading at stream.go, which decodes the WAL with package pgoutput. first_start.go creates
// the publication and the slot, open.go starts the stream, continuity.go decides where it resumes,
// and timeline.go recovers from a loss of WAL. coverage*.go decide which tables are captured, and
// coverage_skipped.go which rows are skipped. monitor.go monitors the server, failover.go the other
// servers, and read*.go read rows for backfills. check*.go implement kafkasync check with the same
// conditions as a run; provider.go adapts their fixes to managed servers.
package postgres

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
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

// Options holds the settings of a Source that are not in its section of the config file.
type Options struct {
	Pipeline string // its name, for the commands that error messages suggest
	// Application is the application_name of our connections. The server shows at most 63 bytes.
	Application string
	Node        string // id of this node; "" outside of a cluster
	Selector    source.Selector
	Logger      *slog.Logger
	// TempDir is an existing directory for temporary files, which are gone when the process exits.
	// If empty, the system's default is used.
	TempDir string
	Slots   []string // slot names of all pipelines in the config file
	// Skips makes the stream skip unreadable rows and record them as missed, so that a backfill
	// resends the table. Otherwise the stream ends with a Fault of class Stop.
	Skips bool
}

// Source streams the changes of one Postgres database through one replication slot.
type Source struct {
	cfg         Config
	pipeline    string
	application string
	node        string
	selector    source.Selector
	log         *slog.Logger
	conn        *pgx.ConnConfig
	blocked     func(error) // see NotifyBlocked
	// reconnectAt maps the publication membership ID of a new table to the LSN that must be
	// confirmed before the stream reconnects. The reconnect clears a walsender cache that may list
	// the table as unpublished (see invalidateWalsenderCache). Only the captureTracker uses it.
	reconnectAt map[string]pglogrepl.LSN
	// originalNames holds, by OID, the names under which renamed tables were first captured. Only
	// the captureTracker of the running stream uses it.
	originalNames map[uint32]string
	published     atomic.Pointer[[]string]
	retained      atomic.Int64
	// atRisk is whether the slot or the server's disk was in danger at the last slot check.
	atRisk              atomic.Bool
	slots               []string // see Options
	tempDir             string
	skipUndecodableRows bool                         // see Options
	textOnly            atomic.Bool                  // see plugin.go
	streamingOffUntil   atomic.Uint64                // see plugin.go
	streamServer        atomic.Pointer[identity]     // of the last stream; nil: none was opened
	lastWalsender       atomic.Pointer[walsender]    // of the last stream; nil: none was opened
	addressProblem      atomic.Pointer[error]        // see redial.Watch
	rewrites            atomic.Pointer[rewriteState] // relfilenodes that the last stream saw
	// slotExistedAtLastDrop is whether the slot existed at the last attempt to drop it.
	slotExistedAtLastDrop atomic.Bool
	keys                  primaryKeyHistory
	failover              failoverState
	captureProblems       atomic.Pointer[map[string]error]
	logged                loggedProblems

	catalogPolledAt atomic.Pointer[time.Time]
	horizon         atomic.Pointer[horizonWatch] // of the last stream
}

// Callers find these interfaces by type assertion, so a missing method would go unnoticed.
var _ interface {
	source.Warner
	source.CatchUpChecker
	source.CatalogPoller
	source.HorizonTracker
	source.ServerIdentifier
	source.SessionTracer
	source.Describer
	NotifyBlocked(func(error))
} = (*Source)(nil)

// New validates the settings. It does not connect.
func New(cfg Config, o Options) (*Source, error) {
	if cfg.Slot == "" || cfg.Publication == "" {
		return nil, errors.New("postgres source: slot and publication must be set")
	}
	if o.Selector == nil || o.Logger == nil {
		return nil, errors.New("postgres source: a selector and a logger must be set")
	}
	conn, err := connConfig(cfg, o.Application)
	if err != nil {
		return nil, err
	}
	return &Source{
		cfg: cfg, pipeline: o.Pipeline, application: o.Application, node: o.Node, selector: o.Selector, log: o.Logger, conn: conn, tempDir: o.TempDir, slots: o.Slots, skipUndecodableRows: o.Skips,
		reconnectAt: map[string]pglogrepl.LSN{}, originalNames: map[uint32]string{},
	}, nil
}

// Tables returns the names of the tables whose changes are read, as of the last Open; nil before
// the first one.
func (s *Source) Tables() []string {
	if published := s.published.Load(); published != nil {
		return *published
	}
	return nil
}

// connConfig parses the URL, and sets the parameters that decoding relies on.
func connConfig(cfg Config, application string) (*pgx.ConnConfig, error) {
	conn, err := bareConnConfig(cfg)
	if err != nil {
		return nil, err
	}
	conn.ValidateConnect = withSessionSettings(conn.ValidateConnect)
	maps.Copy(conn.RuntimeParams, enforcedConnParameters(application))
	return conn, nil
}

// bareConnConfig parses the URL, and adds no session settings.
func bareConnConfig(cfg Config) (*pgx.ConnConfig, error) {
	conn, err := pgx.ParseConfig(cfg.URL)
	if err != nil {
		return nil, classifyError(err, "reading source.postgres.url")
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
	conn.DialFunc = dial
	requirePrimaryIfMultiHost(conn)
	splitTimeoutAmongHosts(conn, connectTimeout)
	removeUnneededLibpqOptions(conn)
	// Poolers in transaction mode cannot keep prepared statements.
	conn.DefaultQueryExecMode = pgx.QueryExecModeExec
	return conn, nil
}

// replicationConfig returns the settings for a replication connection. The connection reads all
// server messages through w.
func (s *Source) replicationConfig(w *messageReader, application string) *pgconn.Config {
	current, _ := reloadCertificates(s.conn) // the earlier call to connect reports the error
	conn := &current.Config
	setReplicationParams(conn)
	conn.ValidateConnect = checkProxyFirst(conn.ValidateConnect, func(ctx context.Context, _ *pgconn.PgConn) error {
		// A pooler may dedicate a backend to replication, and still share the other backends.
		ordinary, err := connect(ctx, s.conn)
		if err == nil {
			closeConn(ctx, ordinary)
		}
		return err
	})
	conn.RuntimeParams["application_name"] = application
	conn.BuildFrontend = w.newFrontend
	return conn
}

// setReplicationParams turns the settings of an ordinary connection into those of a replication
// connection.
func setReplicationParams(conn *pgconn.Config) {
	conn.RuntimeParams["replication"] = "database"
	// On Postgres 18 and later, skipped changes are reported only by a warning (see
	// errorIfServerSkippedChanges).
	conn.RuntimeParams["client_min_messages"] = "warning"
	// Require a primary. The host name may now resolve to a standby, which would be mistaken for a
	// primary that was restored to an earlier point.
	conn.ValidateConnect = withSessionSettings(pgconn.ValidateConnectTargetSessionAttrsPrimary)
}

// quoteName quotes an identifier for the replication grammar and for SQL.
func quoteName(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// quoteNames quotes identifiers, and joins them with commas.
func quoteNames(names []string) string { return strings.Join(slicesx.Map(names, quoteName), ", ") }

// quoteTable quotes the name of a captured table, schema.table.
func quoteTable(name string) string {
	schema, table := source.SplitName(name)
	return quoteName(schema) + "." + quoteName(table)
}

// quoteText quotes a string literal.
func quoteText(text string) string { return `'` + strings.ReplaceAll(text, `'`, `''`) + `'` }
