package source

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Memory is the state that the cluster stores for a source besides its position, and the
// lease under which the source is used. When a call that stores something returns, a
// quorum has stored it. The call fails if the lease has been granted to another run.
type Memory interface {
	Intent
	Register
	Tenure
}

// Intent is the stored fact that a run was about to prepare the server. See Source.Head.
type Intent interface {
	// Declared reports whether an earlier run has declared the intent.
	Declared() bool
	// Declare returns once a quorum has stored the intent.
	Declare(ctx context.Context) error
}

// Register stores which tables are covered, and the gaps in their changes.
type Register interface {
	// Covered returns all coverage, also the interrupted one. The slice belongs to the caller.
	Covered() []Coverage
	// Cover replaces the coverage and adds gaps, in one atomic step.
	Cover(ctx context.Context, covered []Coverage, gaps []Gap) error
	// Intact returns what a run has noted last with SetIntact, "" if nothing: on MySQL the last place in the server's files, on Postgres the
	// name of the slot. Earlier releases noted a position there.
	Intact() Position
	// Earlier returns a position that the pipeline had some minutes ago; its position if none is known. A server that has lost the newest
	// log still has that one, and a forgotten standby or a restored copy has not.
	Earlier() Position
	// SetIntact sets the result of Intact, for this run at once. It is stored for later runs only
	// with the next commit of a position.
	SetIntact(p Position)
}

// Tenure is the lease of the run.
type Tenure interface {
	// Cluster returns the cluster's id.
	Cluster() string
	// Epoch returns the number of this grant of the pipeline's lease.
	Epoch() uint64
	// Verify asks a quorum. It returns nil if the lease had not been granted to another run when Verify was called.
	Verify(ctx context.Context) error
}

// Coverage states that every change of a table is published, from a position on.
type Coverage struct {
	Table string // as the source names it: "public.products"
	// ID distinguishes the table from another one of the same name. It also changes if the same table is
	// no longer published for a while. Only the source reads it.
	ID string
	// Since is where the coverage began; "": at the pipeline's first position.
	Since Position
	// Until is where the coverage was interrupted; "" if it is not. When it begins
	// again, the changes in between are a Gap.
	Until Position
}

// droppedID begins the ID of a table that was dropped. The time follows, in seconds since 1970, then a blank and the ID that the table had.
const droppedID = "dropped@"

// Drop returns the entry that a covered table leaves in the register when it is dropped. If a table of that name appears again, consumers
// may still hold rows of the former one, so it gets a gap even if it is empty. until is a position at which the table was gone.
//
// Earlier releases take the entry for a table that is left out for now, and record the same gap.
func (c Coverage) Drop(at time.Time, until Position) Coverage {
	if _, dropped := c.Dropped(); !dropped {
		c.ID, c.Until = fmt.Sprintf("%s%d %s", droppedID, at.Unix(), c.ID), until
	}
	return c
}

// Dropped returns when the table was dropped; ok is false if it was not.
func (c Coverage) Dropped() (at time.Time, ok bool) {
	rest, ok := strings.CutPrefix(c.ID, droppedID)
	if !ok {
		return time.Time{}, false
	}
	digits, _, _ := strings.Cut(rest, " ")
	seconds, err := strconv.ParseInt(digits, 10, 64)
	return time.Unix(seconds, 0), err == nil
}

// ForgetDropped removes the tables from covered that were dropped more than a day ago, and the oldest of more than 1,000: some applications
// create and drop tables all the time.
func ForgetDropped(covered []Coverage, now time.Time) []Coverage {
	const maxEntries, kept = 1000, 24 * time.Hour
	var times []time.Time
	for _, c := range covered {
		if at, dropped := c.Dropped(); dropped {
			times = append(times, at)
		}
	}
	oldest := now.Add(-kept)
	if len(times) > maxEntries {
		slices.SortFunc(times, time.Time.Compare)
		if at := times[len(times)-maxEntries]; at.After(oldest) {
			oldest = at
		}
	}
	return slices.DeleteFunc(covered, func(c Coverage) bool {
		at, dropped := c.Dropped()
		return dropped && at.Before(oldest)
	})
}

// Existing is the Cause of a gap without missing changes: it stands for the rows that the table had
// when its pipeline first started. The text is frozen: it is stored in Raft and compared like an
// enum value, so it must never be reworded.
const Existing = "the rows that were there at the first start"

// Recreated is the prefix of the Cause of a gap whose table was dropped and created again. The
// table may still be loading, so the backfill that closes the gap postpones its sweep. The text is
// frozen, like that of Existing.
const Recreated = "the table was dropped and created again"

// Gap states that changes of a table may not have been published, so that all its rows have to be sent again.
type Gap struct {
	Table string
	From  Position // "": the table's beginning
	To    Position // where it was noticed: this tells it from a later gap of the same table
	Cause string   // text for an operator
}
