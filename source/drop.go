package source

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// NameChecker is a source that can tell whether names are vacant.
type NameChecker interface {
	// NamesInUse returns the names under which a table or a view exists now.
	NamesInUse(ctx context.Context, names []string) ([]string, error)
}

// DropState says what a dropped table's consumers are still owed. The values are stored.
type DropState string

// The values of DropState. A source sets DropDue or DropUnproven, and package drop the others.
const (
	// DropSettled needs no truncate: it was sent or declined, or the table was only renamed.
	DropSettled DropState = ""
	// DropDue gets its truncate once the name has stayed vacant for long enough.
	DropDue DropState = "due"
	// DropApproved gets its truncate at once, by an operator's word.
	DropApproved DropState = "approved"

	// In the other states, the delete guard holds the truncate.

	DropUnproven    DropState = "unproven"     // the table has vanished in a failover or in lost WAL
	DropAfterGap    DropState = "after-gap"    // it had a guarded gap when it was dropped
	DropOfMost      DropState = "most"         // most tables of the pipeline were gone
	DropDuringGap   DropState = "during-gap"   // another table has a guarded gap
	DropOtherTables DropState = "other-tables" // its topic has other tables
	DropMixedTopic  DropState = "mixed"        // its topic has another database's rows
	DropCompacted   DropState = "compacted"    // its topic takes no truncate
)

// Drop is what the list of captured tables holds about a dropped table.
type Drop struct {
	At    time.Time
	State DropState
	// PrimaryKey names the null fields of the truncate. It is empty if the source did not know it.
	PrimaryKey []string
}

// Drop returns the record of a dropped table, and the zero Drop for any other table.
func (c Coverage) Drop() Drop {
	at, dropped := c.DroppedAt()
	if !dropped {
		return Drop{}
	}

	mark, _, _ := strings.Cut(c.ID, " ")
	_, query, _ := strings.Cut(mark, "?")
	values, _ := url.ParseQuery(query) // only WithDrop writes it
	return Drop{At: at, State: DropState(values.Get("state")), PrimaryKey: values["key"]}
}

// WithDrop replaces the record of a dropped table.
func (c Coverage) WithDrop(d Drop) Coverage {
	mark := fmt.Sprintf("%s%d", droppedIDPrefix, d.At.Unix())
	if d.State != DropSettled {
		// The Postgres source finds the OID in the former ID by its dot.
		query := url.Values{"state": {string(d.State)}, "key": d.PrimaryKey}.Encode()
		mark += "?" + strings.ReplaceAll(query, ".", "%2E")
	}

	_, formerID, _ := strings.Cut(c.ID, " ")
	c.ID = mark + " " + formerID
	return c
}

// WithDropState changes the state of a dropped table.
func (c Coverage) WithDropState(state DropState) Coverage {
	d := c.Drop()
	d.State = state
	return c.WithDrop(d)
}

// IsDropped reports whether the entry is that of a dropped table.
func (c Coverage) IsDropped() bool {
	_, dropped := c.DroppedAt()
	return dropped
}

// AwaitsTruncate reports whether the table was dropped, and its truncate is neither sent nor
// declined.
func (c Coverage) AwaitsTruncate() bool { return c.Drop().State != DropSettled }

// Some applications create and drop tables continuously, so the list keeps only the newest entries
// of dropped tables.
const (
	maxSettledDrops  = 1000
	maxAwaitingDrops = 50_000
	settledDropsKept = 7 * 24 * time.Hour
)

// PruneDroppedTables removes the entries of tables that were dropped more than a week ago, except
// those that await their truncate. Until then, a table that takes such a name is resent, under the
// delete guard.
func PruneDroppedTables(covered []Coverage, now time.Time) []Coverage {
	var settled, awaiting []time.Time
	for _, c := range covered {
		switch at, dropped := c.DroppedAt(); {
		case !dropped:
		case c.AwaitsTruncate():
			awaiting = append(awaiting, at)
		default:
			settled = append(settled, at)
		}
	}

	oldestSettled := timex.Later(now.Add(-settledDropsKept), oldestOfNewest(settled, maxSettledDrops))
	oldestAwaiting := oldestOfNewest(awaiting, maxAwaitingDrops)

	return slices.DeleteFunc(covered, func(c Coverage) bool {
		at, dropped := c.DroppedAt()
		if c.AwaitsTruncate() {
			return at.Before(oldestAwaiting)
		}
		return dropped && at.Before(oldestSettled)
	})
}

// oldestOfNewest returns the oldest of the n newest times, or zero if there are no others.
func oldestOfNewest(times []time.Time, n int) time.Time {
	if len(times) <= n {
		return time.Time{}
	}

	slices.SortFunc(times, time.Time.Compare)
	return times[len(times)-n]
}
