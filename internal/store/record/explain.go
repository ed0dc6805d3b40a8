package record

import (
	"encoding/json"
	"time"

	"github.com/kafkasync/kafkasync"
)

// ExplainTimeout is how long a store process may take to explain and repair a document.
const ExplainTimeout = 15 * time.Second

// ExplainRequest asks the process in charge to compare one document with the query.
type ExplainRequest struct {
	ID     string `json:"id"`
	Repair bool   `json:"repair,omitempty"`
}

// ExplainResponse answers an ExplainRequest.
type ExplainResponse struct {
	Request     int64            `json:"request"` // the LeaderRequest.ID
	Explanation Explanation      `json:"explanation"`
	Fault       *kafkasync.Fault `json:"fault,omitempty"`
}

// Explanation compares one document with the query. Its JSON is a public contract. It holds row
// data, so it is neither logged nor stored in Raft.
type Explanation struct {
	ID     string          `json:"id"`
	Query  json.RawMessage `json:"query,omitempty"`  // absent if the query returns no document
	Stored json.RawMessage `json:"stored,omitempty"` // absent if the target has none
	// Omitted is set if Query and Stored are left out because of their size.
	Omitted  bool     `json:"omitted,omitempty"`
	Compared bool     `json:"compared"` // the target was read
	Differs  bool     `json:"differs"`
	Fields   []string `json:"fields,omitempty"` // those that differ, if both documents exist
	// OrderOnly is set if those fields hold the same values in a different order.
	OrderOnly bool   `json:"order_only,omitempty"`
	Reason    Reason `json:"reason"`
	Detail    string `json:"detail,omitempty"`
	// Repaired is set if a repair has succeeded. The other fields describe the state before it.
	Repaired bool `json:"repaired"`
}

// Reason says why a document is as it is.
type Reason string

// The reasons of an Explanation.
const (
	ReasonCurrent    Reason = "current"
	ReasonUncompared Reason = "not_compared"

	ReasonNoRow    Reason = "no_row"
	ReasonFiltered Reason = "filtered"
	ReasonRejected Reason = "rejected"

	ReasonPaused   Reason = "paused"
	ReasonLoading  Reason = "loading"
	ReasonBacklog  Reason = "backlog"
	ReasonDeferred Reason = "deferred"
	ReasonPass     Reason = "pass"
	ReasonVector   Reason = "vector"

	ReasonEdited Reason = "edited"
	ReasonDrift  Reason = "drift"
)

// Summary returns the reason as a sentence.
func (e *Explanation) Summary() string {
	text := map[Reason]string{
		ReasonCurrent:    "The stored document equals the query's document",
		ReasonUncompared: "The query returns a document, which was not compared with the target",
		ReasonNoRow:      "The table has no row with this id",
		ReasonFiltered:   "The query filters the row out",
		ReasonRejected:   "The document was rejected",
		ReasonPaused:     "The document is stale, and the store is paused",
		ReasonLoading:    "The document waits for the initial load or reindex",
		ReasonBacklog:    "The document is stale, and the store has a backlog of changes",
		ReasonDeferred:   "The document is stale, and the store has deferred lookups",
		ReasonPass:       "The document waits for a reconciliation pass",
		ReasonVector:     "The document's fields are current, but it waits for a vector",
		ReasonEdited:     "Another program has written or deleted the document",
		ReasonDrift:      "No pending change explains the difference, so another program has edited the document, or a change was missed",
	}[e.Reason]
	if e.OrderOnly && e.Reason == ReasonDrift {
		text = "Only the order of values differs, so an aggregate in the query probably lacks an ORDER BY (see 'kafkasync check')"
	}

	if e.Detail != "" {
		text += ": " + e.Detail
	}
	if e.Repaired {
		text += ". The document has now been rewritten"
	}
	return text + "."
}
