package store

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// CatalogVersion is a result of source.TraceSession.CatalogVersion.
type CatalogVersion struct {
	Text   string // "" if it is unknown
	ReadAt time.Time
}

// readCatalogVersion has no version for a store with tenants, whose analysis takes their census.
func (a *analyzer) readCatalogVersion(ctx context.Context) CatalogVersion {
	read := a.gen.store.cfg.CatalogVersion
	if read == nil || a.gen.def.Tenants != nil || a.gen.def.Queue {
		return CatalogVersion{ReadAt: time.Now()}
	}
	return read(ctx)
}

// lastAnalysis spares the database the analysis of a query while the catalog is unchanged.
//
// Only the second analysis of a version is kept. The first may have run in the middle of a
// migration, or before the server had statistics for new rows. Plans also depend on what no version
// covers, such as the distribution of values, so an analysis is kept only for checkQueryInterval.
type lastAnalysis struct {
	version string        // read before the analysis
	trace   *source.Trace // nil unless it may be used again
	at      time.Time
}

// renew returns the dependencies as of a version of the catalog, which may be "".
func (l *lastAnalysis) renew(version string, analyze func() (*source.Trace, error)) (*source.Trace, error) {
	unchanged := version != "" && version == l.version
	if unchanged && l.trace != nil && time.Since(l.at) < checkQueryInterval {
		return l.trace, nil
	}

	*l = lastAnalysis{version: version, at: time.Now()}
	trace, err := analyze()
	if unchanged && err == nil {
		l.trace = trace
	}
	return trace, err
}
