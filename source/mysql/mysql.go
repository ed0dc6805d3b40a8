// Package mysql is the change data capture source for MySQL and MariaDB. It reads the binlog.
//
// A position is always the end of a transaction, and identifies the servers on which it is valid: GTIDs are valid on every
// server of a replication topology; a file and an offset include the identity of their server. Memory does not grow
// with the size of a transaction: rows are read as they arrive.
//
// The package writes nothing to the server, and never guesses. An unknown event, or a statement logged instead of the rows
// of a captured table, is skipped and recorded as a gap that a backfill closes; if backfills may not close it, the stream
// ends. A table that cannot be published is skipped, and the other tables continue.
//
// Start reading at stream.go. A stream takes events from the binlog dump (dump.go, package events) and passes them to the
// journal (journal.go), which converts them to changes. The journal looks up table definitions in tables.go, decodes
// rows with package rows, and parses statements with package ddl. coverage.go registers the captured tables and their gaps,
// and monitor.go monitors the server. read*.go read existing rows for backfills, and check*.go implement kafkasync check.
package mysql

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/renewed"
	"github.com/kafkasync/kafkasync/source"
)

// Options holds what a Source needs beyond its Config.
type Options struct {
	Pipeline    string // its name, as `kafkasync recover` takes it
	Application string // the name under which the server shows our connections
	Node        string // name of this node; "" if it is alone
	Selector    source.Selector
	Logger      *slog.Logger
	Folder      string // for temporary files, which end with the process; it must exist; "": the system's
	Skips       bool   // what cannot be read is skipped, with a gap, because a backfill closes that; else the stream ends with a Fault of class Stop
}

// Source is one MySQL or MariaDB whose log is followed.
type Source struct {
	slotless

	cfg      Config
	to       *address
	security *renewed.Files[security]
	pipeline string
	// application is the name under which SHOW REPLICAS lists us.
	application string
	node        string
	// writeTimeout is how long the server waits for us to read.
	writeTimeout time.Duration
	folder       string
	skips        bool // see Options
	selector     source.Selector
	log          *slog.Logger
	tables       atomic.Pointer[[]string]
	reads        atomic.Pointer[server] // whose log the last stream reads; nil: none was opened
	patience     patience
	omitted      omissions
	partly       atomic.Pointer[error] // why changes of all tables are missing; nil if none are
	warned       warnings              // about gaps
	former       map[string]string     // the names under which renamed tables were covered first, by their present names
	lostAt       source.Position       // the position for which a lost end of the log was recorded last, before the log could be opened
}

// New validates the settings; it connects to nothing.
func New(cfg Config, o Options) (*Source, error) {
	to, err := cfg.address()
	if err != nil {
		return nil, err
	}
	if o.Selector == nil || o.Logger == nil {
		return nil, errors.New("mysql source: a selector and a logger must be set")
	}
	return &Source{
		cfg: cfg, to: to, security: renewedSecurity(to.tls, cfg, o.Logger), pipeline: o.Pipeline, application: o.Application, warned: warnings{}, former: map[string]string{}, node: o.Node,
		writeTimeout: netWriteTimeout, patience: patience{limit: catchUpTimeout}, folder: o.Folder, skips: o.Skips, selector: o.Selector, log: o.Logger,
	}, nil
}

// Tables names the tables whose changes are read, as of the last Open; nil before it.
func (s *Source) Tables() []string {
	if tables := s.tables.Load(); tables != nil {
		return *tables
	}
	return nil
}

func (s *Source) mariaDB() bool { return s.cfg.Flavour == MariaDB }
