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
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

const (
	maxEvents = 500
	// maxPerSource is how many events of one condition or command a full journal keeps.
	maxPerSource = 20
	// maxOpen limits the ongoing conditions. Further ones have no events, and no known start.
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

// journal is the stored format: the last events, and the conditions whose start they include.
type journal struct {
	Entries []entry                  `json:"events"` // the oldest first
	Open    map[string]openCondition `json:"open"`   // by condition.key

	changed bool // since it was last stored
}

type entry struct {
	api.Event

	Source string `json:"source,omitempty"` // the key of its condition, if it has one
}

// openCondition is a condition that has begun, and has not ended.
type openCondition struct {
	Since time.Time  `json:"since"`
	End   *api.Event `json:"end,omitempty"` // see condition.end

	seen        bool // by this leader
	absentSince time.Time
}

// begin adds an event for each condition that is new, and reports whether there was one.
func (j *journal) begin(current []condition, now time.Time) (found bool) {
	for _, c := range current {
		open, known := j.Open[c.key]
		if !known && len(j.Open) >= maxOpen {
			continue
		}

		if !known {
			c = c.redacted()
			c.event.Time = cmp.Or(c.event.Time, now)
			open, found = openCondition{Since: c.event.Time, End: c.end}, true
			j.addOrMerge(entry{c.event, c.key})
		}

		open.seen, open.absentSince = true, time.Time{}
		j.Open[c.key] = open
	}
	return found
}

// end closes the open conditions that are no longer current. An end is dated when the condition
// was first missing.
func (j *journal) end(current []condition, now time.Time) {
	present := make(map[string]bool, len(current))
	for _, c := range current {
		present[c.key] = true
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
			j.addOrMerge(entry{*open.End, key})
		}
	}
}

func (c *openCondition) isProblem() bool { return c.End != nil && c.End.Kind == api.EventResolved }

// settleTime is zero unless the condition is a problem: the others come from the Raft state.
func (c *openCondition) settleTime() time.Duration {
	switch {
	case !c.isProblem():
		return 0
	case c.seen:
		return settleTime
	}
	return inheritedSettleTime
}

// addOrMerge adds a condition's event, unless a recent event says the same of another store or
// pipeline. An outage that blocks 200 stores is then one event.
func (j *journal) addOrMerge(e entry) {
	j.changed = true

	for i := range slices.Backward(j.Entries) {
		first := &j.Entries[i]
		if e.Store != "" && first.ConcernsStore(e.Store) {
			break // a store's events stay in their order
		}
		if first.Kind != e.Kind || e.Time.Sub(first.Time).Abs() > mergeWithin || wording(&first.Event) != wording(&e.Event) {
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

// wording returns an event's text without the name of its store.
func wording(e *api.Event) string { return strings.Replace(e.Text, "Store "+e.Store, "Store ", 1) }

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
	j.Entries, j.changed = slices.Insert(j.Entries, at, e), true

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
		if len(e.OtherStores) > 0 {
			e.Text = fmt.Sprintf("%s (likewise %s)", e.Text, human.ListUpTo(e.OtherStores, 3))
		}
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
	empty := &journal{Open: map[string]openCondition{}}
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
