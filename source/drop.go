package source

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// NameChecker is a source that can tell whether names are vacant.
type NameChecker interface {
	// NamesInUse returns the names under which a table or a view exists now.
	NamesInUse(ctx context.Context, names []string) ([]string, error)
}

// DropState says what a dropped table's consumers are still owed. The values are stored.
type DropState string

// The values of DropState. A source sets DropShadow, DropDue or DropUnproven.
const (
	// DropSettled needs no truncate, for example because the table was only renamed. Before format
	// 13, it also stood for DropSent and DropDeclined.
	DropSettled DropState = ""
	// DropShadow needs none either: no consumer stores the rows of an online schema change's copy.
	DropShadow DropState = "shadow"
	// DropRenamed needs none while the table is still published under this name.
	DropRenamed DropState = "renamed"
	// DropSent has had its truncate.
	DropSent DropState = "sent"
	// DropDeclined gets none, by an operator's word.
	DropDeclined DropState = "declined"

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
	DropOtherWriter DropState = "other-writer" // its topic has another installation's messages
	DropUnreadable  DropState = "unreadable"   // its topic may have such messages
	DropCompacted   DropState = "compacted"    // its topic takes no truncate
)

// Drop is what the list of captured tables holds about a dropped table.
type Drop struct {
	At    time.Time
	State DropState
	// PrimaryKey names the null fields of the truncate. It is empty if the source did not know it.
	PrimaryKey []string
}

// WithTableDropped marks a table as dropped, for the list of captured tables. until is a position
// at which the table no longer existed.
//
// The table stays in the list because consumers may still hold its rows. If a table of the same
// name is created later, even an empty one, the entry causes a Gap, so that a backfill replaces the
// old rows.
func (c Coverage) WithTableDropped(droppedAt time.Time, until Position) Coverage {
	if !c.IsDropped() {
		c.DropTime = droppedAt.Unix()
		c.Until = until
	}
	return c
}

// IsDropped reports whether the entry is that of a dropped table.
func (c Coverage) IsDropped() bool { return c.DropTime != 0 }

// Drop returns the record of a dropped table, and the zero Drop for any other table.
func (c Coverage) Drop() Drop {
	if !c.IsDropped() {
		return Drop{}
	}
	return Drop{At: time.Unix(c.DropTime, 0), State: c.DropState, PrimaryKey: c.DropKey.Names()}
}

// WithDrop replaces the record of a dropped table.
func (c Coverage) WithDrop(d Drop) Coverage {
	c.DropTime = d.At.Unix()
	c.DropState = d.State
	c.DropKey = NewColumnList(d.PrimaryKey)
	return c
}

// WithDropState changes the state of a dropped table.
func (c Coverage) WithDropState(state DropState) Coverage {
	c.DropState = state
	return c
}

// IsDroppedShadow reports whether the table was the copy of an online schema change.
func (c Coverage) IsDroppedShadow() bool { return c.DropState == DropShadow }

// AwaitsTruncate reports whether the table was dropped, and its consumers may still get a truncate.
func (c Coverage) AwaitsTruncate() bool {
	switch c.DropState {
	case DropSettled, DropShadow, DropRenamed, DropSent, DropDeclined:
		return false
	default:
		return true
	}
}

// ColumnList holds the names of some columns. Unlike a slice, it can be compared with ==.
type ColumnList struct{ quoted string }

// NewColumnList returns a list of the names.
func NewColumnList(names []string) (l ColumnList) {
	for _, name := range names {
		l.quoted += strconv.Quote(name)
	}
	return l
}

// Names returns what NewColumnList was given.
func (l ColumnList) Names() (names []string) {
	for rest := l.quoted; rest != ""; {
		quoted, _ := strconv.QuotedPrefix(rest) // only NewColumnList writes it
		name, _ := strconv.Unquote(quoted)
		names = append(names, name)
		rest = rest[len(quoted):]
	}
	return names
}

// Some applications create and drop tables continuously, so the list keeps only the newest entries
// of dropped tables.
const (
	maxSettledDrops  = 1000
	maxAwaitingDrops = 50_000
	settledDropsKept = 7 * 24 * time.Hour
)

// PruneDroppedTables removes the entries of tables that were dropped more than a week ago, except
// those that await their truncate. Until then, a table that takes such a name is resent, under the
// delete guard. The old name of a renamed table lasts as long as the new one, because consumers may
// still read its topic.
func PruneDroppedTables(covered []Coverage, now time.Time) []Coverage {
	var settled, awaiting []time.Time
	for _, c := range covered {
		switch at := time.Unix(c.DropTime, 0); {
		case !c.IsGone():
		case c.AwaitsTruncate():
			awaiting = append(awaiting, at)
		default:
			settled = append(settled, at)
		}
	}

	oldestRenamed := oldestOfNewest(settled, maxSettledDrops)
	oldestSettled := timex.Later(now.Add(-settledDropsKept), oldestRenamed)
	oldestAwaiting := oldestOfNewest(awaiting, maxAwaitingDrops)

	var listed map[string]bool
	if len(RenamesOf(covered)) > 0 {
		listed = slicesx.Set(TablesOf(covered))
	}

	return slices.DeleteFunc(covered, func(c Coverage) bool {
		switch at := time.Unix(c.DropTime, 0); {
		case c.AwaitsTruncate():
			return at.Before(oldestAwaiting)
		case listed[c.RenamedTo]:
			return c.IsGone() && at.Before(oldestRenamed)
		default:
			return c.IsGone() && at.Before(oldestSettled)
		}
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
