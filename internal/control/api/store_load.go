package api

import (
	"cmp"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// StoreCost is the time that a store spends in the database and the target.
type StoreCost struct {
	Total         record.Cost `json:"total"`          // since this node became the leader
	Recent        record.Cost `json:"recent"`         // in the last RecentSeconds
	RecentSeconds float64     `json:"recent_seconds"` // up to a minute
}

// Throttle says why a pipeline's bulk work is waiting.
type Throttle struct {
	Why string `json:"why"`
	// Cause and RowData are the parts of Why, if it ends with a server's error.
	Cause   string `json:"cause,omitempty"`
	RowData string `json:"-"`

	Since time.Time `json:"since"`
}

// ThrottleAfterError returns the throttle of a check that has failed.
func ThrottleAfterError(cause string, err error) Throttle {
	words := kafkasync.Flatten(err).What
	return Throttle{Why: cause + ": " + words, Cause: cause, RowData: words}
}

// Reason returns Why without a server's error.
func (t *Throttle) Reason() string { return cmp.Or(t.Cause, t.Why) }

// Shown returns the state for display. A paused store's State is "waiting".
func (s *Store) Shown() string {
	if s.PausedSince != nil {
		return "paused"
	}
	return s.State
}

// PauseStore stops a store's statements and writes, or resumes them.
type PauseStore struct {
	Store  string `json:"store"` // "": all stores
	Resume bool   `json:"resume"`
}

// Verb returns the name of the command: pause or resume.
func (s PauseStore) Verb() string {
	if s.Resume {
		return "resume"
	}
	return "pause"
}

// CommandLine implements Command.
func (s PauseStore) CommandLine() string {
	if s.Store == "" {
		return quote.Kafkasync("store", s.Verb()).WithFlagIf(true, "--all").String()
	}
	return quote.Kafkasync("store", s.Verb(), s.Store).String()
}

// ExplainDocument compares one document of a store with the store's query.
type ExplainDocument struct {
	Store  string `json:"store"`
	ID     string `json:"id"`
	Repair bool   `json:"repair"` // also rewrites the document
}

// Validate returns a Refusal if the ID cannot be that of a document.
func (d ExplainDocument) Validate() error {
	const maxBytes = 8 << 10
	if d.ID == "" || len(d.ID) > maxBytes {
		return Refuse(Invalid, fmt.Sprintf("id must have 1 to %d bytes", maxBytes), "", `send the document's id as a string, such as "42"`)
	}
	return nil
}

// CommandLine implements Command.
func (d ExplainDocument) CommandLine() string {
	return quote.Kafkasync("store explain", d.Store, d.ID).WithFlagIf(d.Repair, "--repair").String()
}

// ResumeStoreCommand returns the command line that resumes a store, or all stores for "".
func ResumeStoreCommand(store string) string {
	return PauseStore{Store: store, Resume: true}.CommandLine()
}
