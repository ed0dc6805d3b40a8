package worker

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/step"
)

// diagnoseTimeZone warns if the query may mean something else to the application, whose sessions
// need not be in UTC. use is source.Trace.TimeZoneUse. A caller that knows the query to be new
// makes the warning an error.
func (s *Store) diagnoseTimeZone(ctx context.Context, use string) ([]kafkasync.Finding, error) {
	if use == "" || s.ConfirmsUTC {
		return nil, nil
	}

	zone, err := s.Loader.DefaultTimeZone(ctx)
	switch {
	case mayPass(err):
		return nil, fmt.Errorf("reading the database's time zone: %w", err)
	case err != nil:
		zone = fmt.Sprintf("unknown (%v)", err)
	case zone == "":
		return nil, nil
	}

	example := "publish_at <= now() AT TIME ZONE 'Europe/Berlin'"
	if s.pipeline.MySQL.Flavour != "" {
		example = "publish_at <= CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'Europe/Berlin')"
	}

	f := finding.Warning(finding.TimeZone,
		"the query runs in UTC, but the database's time zone is "+zone+", and "+use,
		"if the application works in the database's time zone, documents have other times or dates, or appear hours early or late", "")
	fix := step.Prose("if the application works in UTC, as Rails and Django do, add time_zone: UTC to the store, which starts no reindex\n"+
		"otherwise name the time zone in the query, as in "+example+"\n"+
		"then run: ") + step.Command("kafkasync reload")
	f.Fix, f.Steps = fix.Fields()
	return []kafkasync.Finding{f}, nil
}
