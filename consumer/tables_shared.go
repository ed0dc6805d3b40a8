package consumer

import (
	"context"

	"github.com/kafkasync/kafkasync"
)

// SkipOthers returns a Handler that skips the messages of other tables instead of failing them. It
// is for a topic that also has tables which the consumer does not need. A misspelt or renamed table
// is then skipped too, which shows only in one warning for each skipped table.
func (t Tables) SkipOthers() Handler { return ownTables{t} }

type ownTables struct{ Tables }

// Handle implements Handler.
func (t ownTables) Handle(ctx context.Context, batch []kafkasync.Message) error {
	own := make([]kafkasync.Message, 0, len(batch))
	for i := range batch {
		if m := &batch[i]; t.Tables[m.Table] != nil {
			own = append(own, *m)
		} else {
			warnOnce(ctx, m.Table, "skipping the messages of a table that has no handler")
		}
	}
	return t.Tables.Handle(ctx, own)
}

// Unwrap returns the tables' handlers.
func (t ownTables) Unwrap() Handler { return t.Tables }
