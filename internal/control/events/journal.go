package events

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

const (
	maxEvents = 500
	// maxPerSource is how many events of one fact or command a full journal keeps.
	maxPerSource = 20
	// maxOpen limits the ongoing facts. Further ones have no events, and no known start.
	maxOpen        = 2000
	maxDecodedSize = 16 << 20

	// mergeWithin is how far apart the events of several stores may be to become one.
	mergeWithin = 30 * time.Second
)

// journal is the stored format: the last events, and the facts whose start they include.
type journal struct {
	Entries []entry             `json:"events"` // the oldest first
	Open    map[string]openFact `json:"open"`   // by fact.key

	changed bool // since it was last stored
}

type entry struct {
	api.Event

	Source string `json:"source,omitempty"` // the key of its fact, if it has one
}

// addOrMerge adds a fact's event, unless a recent event says the same of another store or
// pipeline. An outage that blocks 200 stores is then one event.
func (j *journal) addOrMerge(e entry) {
	j.changed = true

	for i := range slices.Backward(j.Entries) {
		first := &j.Entries[i]
		if e.Store != "" && first.ConcernsStore(e.Store) {
			break // a store's events stay in their order
		}
		saysTheSame := cmp.Or(first.AfterStore, first.Text) == cmp.Or(e.AfterStore, e.Text)
		if first.Kind != e.Kind || e.Time.Sub(first.Time).Abs() > mergeWithin || !saysTheSame {
			continue
		}
		if j.hasActionBetween(first.Time, e.Time) {
			continue
		}

		if e.Store != "" {
			first.OtherStores = append(first.OtherStores, e.Store)
			return
		}
		if e.Pipeline != first.Pipeline { // one text names both pipelines
			return
		}
	}

	j.insert(e)
}

// hasActionBetween reports whether an operator has acted between two times. An event that is merged
// across that action would seem to precede its cause.
func (j *journal) hasActionBetween(a, b time.Time) bool {
	return slices.ContainsFunc(j.Entries, func(e entry) bool {
		acts := e.Kind == api.EventCommand || e.Kind == api.EventReload
		return acts && e.Time.After(a) != e.Time.After(b)
	})
}

// addOnce adds a recorded event. A node sends it again if it has missed the leader's response.
func (j *journal) addOnce(e api.Event) {
	if !slices.ContainsFunc(j.Entries, func(known entry) bool { return isSameEvent(&known.Event, &e) }) {
		j.insert(entry{Event: e})
	}
}

func isSameEvent(a, b *api.Event) bool { return a.Time.Equal(b.Time) && a.Text == b.Text }

func (j *journal) insert(e entry) {
	at := len(j.Entries)
	for at > 0 && j.Entries[at-1].Time.After(e.Time) {
		at--
	}
	j.Entries = slices.Insert(j.Entries, at, e)
	j.changed = true

	for len(j.Entries) > maxEvents {
		at = j.nextToEvict()
		j.Entries = slices.Delete(j.Entries, at, at+1)
	}
}

// nextToEvict returns the index of the event that makes room for another. That is the oldest
// event of a source that keeps repeating itself, or else the oldest of the most frequent kind. So
// neither a flapping problem nor a script's commands push out the rare events.
func (j *journal) nextToEvict() int {
	bySource, byKind := map[string]int{}, map[api.EventKind]int{}
	mostOfKind := 0
	for i := range j.Entries {
		e := &j.Entries[i]
		bySource[e.origin()]++
		byKind[e.Kind]++
		mostOfKind = max(mostOfKind, byKind[e.Kind])
	}

	if at := slices.IndexFunc(j.Entries, func(e entry) bool { return bySource[e.origin()] > maxPerSource }); at >= 0 {
		return at
	}
	return slices.IndexFunc(j.Entries, func(e entry) bool { return byKind[e.Kind] == mostOfKind })
}

func (e *entry) origin() string { return cmp.Or(e.Source, e.Text) }

// events returns the entries as the API shows them. It closes the problems that have gone, although
// they may yet return, so j must be a copy.
func (j *journal) events() []api.Event {
	j.closeWhere(func(f *openFact) bool { return !f.Gone.IsZero() })

	all := make([]api.Event, len(j.Entries))

	for i := range j.Entries {
		e := j.Entries[i].Event
		e.Text += e.Likewise()
		all[i] = e
	}
	return all
}

// encode returns the journal as gzipped JSON in base64.
func (j *journal) encode() (string, error) {
	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)

	if err := errors.Join(json.NewEncoder(zip).Encode(j), zip.Close()); err != nil {
		return "", fmt.Errorf("encoding the events: %w", err)
	}
	return base64.StdEncoding.EncodeToString(packed.Bytes()), nil
}

// decodeJournal reads what encode has written. With an error, it returns an empty journal.
func decodeJournal(encoded string) (*journal, error) {
	empty := &journal{Open: map[string]openFact{}}
	if encoded == "" {
		return empty, nil
	}

	zip, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(encoded)))
	if err != nil {
		return empty, fmt.Errorf("unpacking the events: %w", err)
	}

	var stored journal
	if err := json.NewDecoder(io.LimitReader(zip, maxDecodedSize)).Decode(&stored); err != nil {
		return empty, fmt.Errorf("decoding the events: %w", err)
	}

	if stored.Open == nil {
		stored.Open = empty.Open
	}
	return &stored, nil
}
