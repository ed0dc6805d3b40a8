package consumer

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// SkipOthers returns a Handler that skips the messages of other tables instead of failing them. It
// is for a topic that also has tables which the consumer does not need. The messages of a table
// that has been renamed are then skipped too, without a report.
func (t Tables) SkipOthers() Handler { return ownTables{t} }

type ownTables struct{ Tables }

// Handle implements Handler.
func (t ownTables) Handle(ctx context.Context, batch []kafkasync.Message) error {
	return t.Tables.Handle(ctx, slicesx.Filter(batch, func(m kafkasync.Message) bool { return t.Tables[m.Table] != nil }))
}

// Unwrap returns the tables' handlers.
func (t ownTables) Unwrap() Handler { return t.Tables }
