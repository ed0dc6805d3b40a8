package slot

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// timelineAncestor is an entry of a timeline's history: an earlier timeline, and the LSN at which
// the next timeline branched off.
type timelineAncestor struct {
	timeline int32
	end      pglogrepl.LSN
}

// parseTimelineHistory parses a timeline's history file, and returns its ancestors, the oldest
// first. Each line holds a timeline, the LSN at which it was left, and a reason; # begins a
// comment.
func parseTimelineHistory(content []byte) ([]timelineAncestor, error) {
	var history []timelineAncestor
	for line := range strings.Lines(string(content)) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}

		fields := strings.Fields(line)
		if len(fields) < 2 {
			return nil, fmt.Errorf("the line %q has no LSN after the timeline ID", line)
		}
		timeline, err := strconv.ParseInt(fields[0], 10, 32)
		if err != nil || timeline < 1 {
			return nil, fmt.Errorf("in the line %q, %q is not a timeline ID", line, fields[0])
		}

		end, err := pglogrepl.ParseLSN(fields[1])
		if err != nil {
			return nil, fmt.Errorf("the line %q has an invalid LSN: %w", line, err)
		}

		if n := len(history); n > 0 && int32(timeline) <= history[n-1].timeline {
			return nil, fmt.Errorf("the timelines are out of order: %d is listed after %d", timeline, history[n-1].timeline)
		}
		history = append(history, timelineAncestor{int32(timeline), end})
	}
	return history, nil
}

// systemIDMismatchFault returns the Fault for a server whose system identifier differs from the one
// in the checkpoint.
func systemIDMismatchFault(system string, slot *State, at server.Position) error {
	return server.StopFault("changes since the checkpoint are not published", systemIDMismatchAdvice(slot),
		"the pipeline's checkpoint is from a different server: "+
			"this server has system identifier %s, but the checkpoint has %s", system, at.System)
}

// systemIDMismatchAdvice returns the fix for a server whose system identifier differs from the
// checkpoint's. slot is the pipeline's slot on that server, or nil. Since Postgres 17, pg_upgrade
// copies slots to the new server, which has a new identifier. Such a slot starts before the first
// write there, so dropping it would lose every change since the upgrade.
func systemIDMismatchAdvice(slot *State) step.List {
	const before = "if the URL is wrong, point source.postgres.url at the previous server; if "
	if slot != nil {
		return before + "this server replaces it, as after pg_upgrade, run: " + step.Command(fixAdoptSlot) +
			"; --nothing-missed avoids that, if you have followed docs/operations/database-upgrade.md"
	}
	return before + "this server replaces the previous one, run: " + step.Command(faults.NewSlot)
}

// queryTimelineHistory returns the ancestors of the server's timeline.
func queryTimelineHistory(ctx context.Context, replication *pgconn.PgConn, timeline int32) ([]timelineAncestor, error) {
	answer, err := pglogrepl.TimelineHistory(ctx, replication, timeline)
	if err != nil {
		return nil, server.Classify(err, "reading the history of timeline "+strconv.Itoa(int(timeline)))
	}

	history, err := parseTimelineHistory(answer.Content)
	if err != nil {
		return nil, fmt.Errorf("parsing the timeline history file %s: %w", answer.FileName, err)
	}
	return history, nil
}
