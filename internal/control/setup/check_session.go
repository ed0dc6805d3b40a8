package setup

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/source"
)

// checkSessionSettings reports the session settings, such as the time zone, that make a store's
// query return different results in kafkasync than in an SQL client. isZoneSettled leaves out the
// time zone.
func checkSessionSettings(ctx context.Context, one *worker.Store, isZoneSettled bool) []kafkasync.Finding {
	if one.Query == "" { // without a query, a document is the row in a documented format
		return nil
	}

	keys, _, err := one.Documents.Keys(ctx, "", sampleRows)
	var differences []source.SessionDifference
	if err == nil {
		differences, err = one.Loader.DiffSessionFromDefaults(ctx, one.SourceQuery(), keys)
	}
	if err != nil {
		f := finding.WarningOf(finding.SessionSettings, err)
		f.Why = "check could not test whether the query returns the same results in kafkasync's session (UTC) as in a SQL client"
		return []kafkasync.Finding{f}
	}

	var found []kafkasync.Finding
	var harmless []string
	for _, d := range differences {
		if d.IsTimeZone && isZoneSettled {
			continue
		}
		if d.Effect == "" {
			harmless = append(harmless, d.Setting)
			continue
		}

		found = append(found, finding.Warning(finding.SessionSettings,
			fmt.Sprintf("the query depends on %s, which is %q for kafkasync and %q for a SQL client: %s",
				d.Setting, d.Value, d.Default, d.Effect),
			"documents can differ from what the query returns in a SQL client, because kafkasync runs the query in UTC, with fixed formats",
			d.Fix))
	}

	if len(harmless) > 0 {
		found = append(found, finding.OK(finding.SessionSettings, fmt.Sprintf("kafkasync runs the query in UTC, "+
			"with different session settings than a SQL client (%s); this made no difference in the first %s",
			strings.Join(harmless, ", "), human.Pluralize(len(keys), "row"))))
	}
	return found
}

// checkIndexMapping reports the fields of the live index whose mapped type cannot hold their
// column's values.
func checkIndexMapping(ctx context.Context, one *worker.Store) []kafkasync.Finding {
	if one.Target.Mapper == nil {
		return nil
	}

	// Errors of the query or the target are reported by checks S02 and S03.
	found, _ := one.Target.Mapper.CheckMapping(ctx)
	return found
}
