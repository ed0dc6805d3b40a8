package capture

import (
	"context"
	"log/slog"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// gapFinder works out the gaps that renames cause.
type gapFinder struct {
	start server.Position // of the stream; its gaps are on the same server and timeline
	log   *slog.Logger
}

// appendGapToEndOfWAL appends a gap for a table, up to the current end of the WAL.
func (g gapFinder) appendGapToEndOfWAL(ctx context.Context, conn *pgx.Conn, gaps []source.Gap, c source.Coverage, cause string) ([]source.Gap, error) {
	end, err := server.EndOfWAL(ctx, conn) // past the DDL, which the catalog already shows
	if err != nil {
		return gaps, err
	}
	g.log.WarnContext(ctx, "a table's rows or ids have changed, but the WAL does not contain the individual row changes; "+
		"recording a gap (missed changes)", "table", c.Table, "why", cause)
	return append(gaps, source.Gap{Table: c.Table, To: g.start.WithLSN(end).Encode(), Cause: cause}), nil
}

// gapsForRenamedTables returns a gap for each renamed table, because its rows were not
// published under the new name. An empty table needs a gap only if it took the name of another
// table, whose rows consumers still hold.
func (g gapFinder) gapsForRenamedTables(ctx context.Context, conn *pgx.Conn, before []source.Coverage, renamed map[string]string) ([]source.Gap, error) {
	var gaps []source.Gap
	for _, name := range slices.Sorted(maps.Keys(renamed)) {
		if !slices.ContainsFunc(before, func(c source.Coverage) bool { return c.Table == name }) {
			empty, err := catalog.IsEmpty(ctx, conn, parseOIDFromCapturedTableID(renamed[name]))
			if err != nil {
				return nil, err
			}
			if empty {
				continue
			}
		}

		end, err := server.EndOfWAL(ctx, conn) // past the rename, which the catalog already shows
		if err != nil {
			return nil, err
		}

		g.log.WarnContext(ctx, "a table was renamed, and its existing rows have not been published under the new name; "+
			"recording a gap (missed changes)", "table", name)
		gaps = append(gaps, source.Gap{Table: name, To: g.start.WithLSN(end).Encode(), Cause: causeRenamed})
	}
	return gaps, nil
}
