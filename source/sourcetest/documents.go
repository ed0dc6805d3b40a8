package sourcetest

import (
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// PlainDocuments is embedded by a test's source.Documents that has no connections, no cost and no
// guard.
type PlainDocuments struct{}

// Guarded implements source.Documents.
func (PlainDocuments) Guarded([]source.Commit) (_ source.Documents, ok bool) { return nil, false }

// Reconnect implements source.Documents.
func (PlainDocuments) Reconnect() {}

// DocumentCost implements source.Documents.
func (PlainDocuments) DocumentCost() time.Duration { return 0 }
