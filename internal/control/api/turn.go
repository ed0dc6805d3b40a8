package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/step"
)

// Turn describes the wait of a routine gap.
type Turn struct {
	Since time.Time `json:"since"`
	// NotBefore is the earliest start of the repair; null if that has passed, or if Unread is set.
	NotBefore *time.Time `json:"not_before"`
	Unread    bool       `json:"unread"` // no repair starts, because nothing would read it
}

// Remedy says when the table will be resent, and that a backfill command hastens that.
func (t *Turn) Remedy(command string) step.List {
	when := "after the routine repairs of other tables"
	switch {
	case t.Unread:
		when = "once a consumer group reads its topic; stores need no resend"
	case t.NotBefore != nil:
		when = "in its turn, from " + t.NotBefore.Format("2006-01-02 15:04 UTC")
	}

	return step.Prose("wait: a routine repair will resend the table "+when+"\nto resend it now: ") + step.Command(command)
}
