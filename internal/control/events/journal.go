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
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
)

const (
	maxEvents = 500
	// maxPerSource is how many events of one fact or command a full journal keeps.
	maxPerSource = 20
	// maxOpen limits the ongoing facts. Further ones have no events, and no known start.
	maxOpen        = 2000
	maxDecodedSize = 16 << 20

	// settleTime is how long a problem has to stay away to have ended. A problem that comes and
	// goes is therefore one problem, and causes no writes.
	settleTime = 30 * time.Second
	// inheritedSettleTime applies until this leader has seen the problem itself. Its timers start
	// at zero, and it needs over two minutes to notice a consumer that makes no progress.
	inheritedSettleTime = 3 * time.Minute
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

// openFact is a fact that has begun, and has not ended.
type openFact struct {
	Since time.Time  `json:"since"`
	End   *api.Event `json:"end,omitempty"` // see fact.end

	// Lingers is set for a silent fact that ends as a problem does.
	Lingers bool `json:"lingers,omitempty"`

	seen        bool // by this leader
	absentSince time.Time
}

// begin adds an event for each fact that is new, and reports whether there was one.
func (j *journal) begin(current []fact, now time.Time) (found bool) {
	for i := range current {
		f := &current[i]

		open, known := j.Open[f.key]
		if !known && len(j.Open) >= maxOpen {
			continue
		}

		if !known {
			open = j.open(f, now)
			found = true
		}

		open.Lingers = f.silent && f.event.Kind == api.EventProblem
		open.seen = true
		open.absentSince = time.Time{}
		j.Open[f.key] = open
	}
	return found
}

// open returns the state of a fact that has no key in the journal, and adds its event.
func (j *journal) open(f *fact, now time.Time) openFact {
	j.changed = true
	f.event.Time = cmp.Or(f.event.Time, now)
	if !f.silent {
		j.addOrMerge(entry{f.event, f.key})
	}
	return openFact{Since: f.event.Time, End: f.end}
}

// end closes the open facts that are no longer current. An end is dated by ends, or else
// when the fact was first missing.
func (j *journal) end(current []fact, ends map[string]time.Time, now time.Time) {
	present := make(map[string]bool, len(current))
	for _, f := range current {
		present[f.key] = true
	}

	for _, key := range slices.Sorted(maps.Keys(j.Open)) {
		open := j.Open[key]
		if present[key] {
			continue
		}

		if open.isProblem() && slices.ContainsFunc(health.HiddenBy(key), func(id string) bool { return present[id] }) {
			open.absentSince = time.Time{}
			j.Open[key] = open
			continue
		}

		open.absentSince = cmp.Or(open.absentSince, now)
		if now.Sub(open.absentSince) < open.settleTime() {
			j.Open[key] = open
			continue
		}

		delete(j.Open, key)
		j.changed = true
		if open.End != nil {
			open.End.Time = open.absentSince
			if at := ends[key]; at.After(open.Since) {
				open.End.Time = at
			}
			j.addOrMerge(entry{*open.End, key})
		}
	}
}

func (f *openFact) isProblem() bool {
	return f.Lingers || f.End != nil && f.End.Kind == api.EventResolved
}

// settleTime is zero unless the fact is a problem: the others come from the Raft state.
func (f *openFact) settleTime() time.Duration {
	switch {
	case !f.isProblem():
		return 0
	case f.seen:
		return settleTime
	}
	return inheritedSettleTime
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

// events returns the entries as the API shows them.
func (j *journal) events() []api.Event {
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
