package leader

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// unseenDeletes returns a warning, for a day, if the consumers of a queue may have missed deletes. They get the ids of all rows that exist again,
// but nothing can make them look for the rows that are gone. f is the newest fill of a store, or nil.
func unseenDeletes(f *record.Fill, repairs []api.Repair, now time.Time) []kafkasync.Fault {
	if f == nil || !f.Definition.Queue {
		return nil
	}
	const shownFor = 24 * time.Hour // like the repairs
	var what string
	switch d := &f.Definition; {
	case slices.ContainsFunc(repairs, func(r api.Repair) bool { return r.Pipeline == d.Pipeline && r.Table == d.Table }):
		what = d.Table + " had a gap (missed changes), and the stream has no entries for rows that were deleted during the gap"
	case f.Why != "" && now.Sub(f.Began()) < shownFor:
		what = "the store began to resend all rows at " + f.Began().Format("2006-01-02 15:04 UTC") + ", because " + f.Why + "; the stream " +
			"may have no entries for rows that were deleted before that time"
	default:
		return nil
	}
	return []kafkasync.Fault{{
		What: what, Risk: "the stream's consumers may still hold data for the deleted rows",
		Fix: "find the rows that no longer exist in the table, and delete them from the consumers' data; this warning disappears after a day",
	}}
}
