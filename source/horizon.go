package source

import "context"

// Horizon is an opaque token, without spaces, that tells recently written rows from older ones. It
// belongs to a position: every row that was committed after that position is newer than the
// Horizon. Some earlier rows are newer too. The zero Horizon means that none is known.
type Horizon string

// HorizonTracker is a Source whose rows show when they were written. Its Readers implement
// RecentReader.
type HorizonTracker interface {
	// CurrentHorizon returns the Horizon that the stream has observed last. It does not block.
	CurrentHorizon() Horizon
	// HorizonAt returns the newest of the known Horizons that p has passed, or "".
	HorizonAt(known []Horizon, p Position) Horizon
}

// RecentReader is a Reader that can find recently written rows.
type RecentReader interface {
	// NextRecent is like Next, but reads a bounded part of the table in storage order, and returns
	// only the rows that are newer than the Horizon. The table has ended unless Progress.More is
	// set. It ends at once if reading the whole table would be as quick, or if the Horizon is
	// unusable.
	NextRecent(ctx context.Context, page RecentPage, b *Batch) (Progress, error)
}

// RecentPage specifies the recently written rows to read.
type RecentPage struct {
	Table   string
	Since   Horizon
	Columns []string // to read besides those of the table's messages
	After   string   // Progress.Last of the previous page; "" for the first
	Limit   int      // maximum number of rows to return
}
