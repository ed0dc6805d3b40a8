package server

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Connector opens connections to a Postgres database that a store writes to. They have the
// same URL syntax, authentication and text formats as the connections of a Source.
type Connector struct {
	bare     *pgx.ConnConfig   // has only the URL's startup parameters, and client_encoding
	settings map[string]string // of each transaction
}

// NewConnector validates the connection settings of cfg. It does not connect. settings are added to
// each session.
func NewConnector(cfg Config, application string, settings map[string]string) (*Connector, error) {
	bare, err := bareConnConfig(cfg)
	if err != nil {
		return nil, rewordErrorForTargetDatabase(err)
	}

	all := maps.Clone(bare.RuntimeParams)
	maps.Copy(all, enforcedConnParameters(application))
	maps.Copy(all, resultSettings())
	maps.Copy(all, settings)

	// PgBouncer would pass the name on to its next client that has none.
	delete(bare.RuntimeParams, "application_name")
	bare.RuntimeParams["client_encoding"] = "UTF8"
	return &Connector{bare, all}, nil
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
		all = append(all, fmt.Sprintf("%s:%d/%s", source.CanonicalHost(f.Host), f.Port, cmp.Or(cfg.Database, cfg.User)))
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
	fault.WithFix(fault.FixSteps().Map(keys.Replace))
	fault.SQL = ""
	return fmt.Errorf("%s%w", keys.Replace(doing), &fault)
}
