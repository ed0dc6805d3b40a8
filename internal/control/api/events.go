package api

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Event is something that has happened in the cluster. GET /api/events lists the last few hundred,
// the oldest first. Its JSON is a public contract.
type Event struct {
	Time     time.Time `json:"time"`
	Kind     EventKind `json:"kind"`
	Pipeline string    `json:"pipeline,omitempty"`
	Store    string    `json:"store,omitempty"`
	// OtherStores lists the stores to which the same thing happened at the same time. Text
	// names the first few.
	OtherStores []string `json:"other_stores,omitempty"`
	Text        string   `json:"text"` // one sentence, without a full stop
	// AfterStore is the part of Text between the name of Store and that of the other stores. It is
	// set for the events that stores can share.
	AfterStore string `json:"after_store,omitempty"`
	// Detail is absent without a token. Like Text, it quotes no row data.
	Detail string `json:"detail,omitempty"`
	// ForVisitors is AfterStore, or else Text, as a request without a token gets it.
	// It is stored, but no response has it.
	ForVisitors string `json:"for_visitors,omitempty"`
}

// ConcernsStore reports whether the event is about the named store.
func (e *Event) ConcernsStore(name string) bool {
	return e.Store == name || slices.Contains(e.OtherStores, name)
}

// StoreSubject returns the words with which a sentence about a store begins.
func StoreSubject(name string) string { return "Store " + name }

// ResolvedPrefix begins the text of an EventResolved.
const ResolvedPrefix = "Resolved: "

// NameStores derives Text from the event's stores and AfterStore, if that is set.
func (e *Event) NameStores() {
	if e.AfterStore == "" {
		return
	}

	e.Text = StoreSubject(e.Store) + e.AfterStore
	if e.Kind == EventResolved {
		e.Text = ResolvedPrefix + e.Text
	}
	e.Text += e.Likewise()
}

// Likewise returns the end of an event's text, which names its other stores; "" if there are none.
func (e *Event) Likewise() string {
	if len(e.OtherStores) == 0 {
		return ""
	}
	return " (likewise " + human.ListUpTo(e.OtherStores, 3) + ")"
}

// EventsOfStore returns the events that concern a store. Those that it shares name it first.
func EventsOfStore(all []Event, name string) []Event {
	own := slicesx.Filter(all, func(e Event) bool { return e.ConcernsStore(name) })

	for i := range own {
		if e := &own[i]; e.Store != name && e.AfterStore != "" {
			e.OtherStores = append([]string{e.Store}, slicesx.Without(e.OtherStores, name)...)
			e.Store = name
			e.NameStores()
		}
	}
	return own
}

// EventKind says what an Event is about. Later releases may add kinds.
type EventKind string

// The values of Event.Kind.
const (
	EventProblem  EventKind = "problem"  // a problem began
	EventResolved EventKind = "resolved" // a problem ended
	EventLeader   EventKind = "leader"   // a node became the leader, or had no leader
	EventNode     EventKind = "node"     // a node started
	EventGap      EventKind = "gap"      // changes were missed, or their rows were sent again
	EventBackfill EventKind = "backfill" // an initial snapshot is due, or a backfill ended
	EventLoad     EventKind = "load"     // a store's initial load, reindex or repair began or ended
	EventCommand  EventKind = "command"  // an operator's command was executed
	EventReload   EventKind = "reload"   // a node reloaded its config file, or rejected it
)

// Problem says since when one pipeline, store or other part of the cluster has had a problem.
type Problem struct {
	// ID is the same for as long as the problem lasts, such as "store/search/error".
	ID    string    `json:"id"`
	Since time.Time `json:"since"`
	Text  string    `json:"text"` // the headline, without row data
}

// UnconfirmedProblem is a problem that the last leader has left, and that the new one has had no
// chance to check.
type UnconfirmedProblem struct {
	ID    string    `json:"id"`
	Since time.Time `json:"since"`
	Text  string    `json:"text"` // the headline that the problem began with, without row data
	// ForVisitors is Text, as a request without a token gets it.
	ForVisitors string `json:"for_visitors,omitempty"`
}
