// Package record defines the replicated state of a store, and the reports that the store's processes send to the leader. It does not
// depend on Raft, Kafka or any target.
//
// Only the leader changes a record, so any number of processes can run a store, and each process may crash between any two steps.
package record

import (
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Record is the stored state of one store. Its JSON is in the Raft log: fields are only ever added.
type Record struct {
	Served *Fill `json:"served,omitempty"` // complete, and seen by the applications
	Next   *Fill `json:"next,omitempty"`   // being filled, to take the place of Served
	// Former names the fills whose documents and consumer groups are still to be deleted.
	Former       []string      `json:"former,omitempty"`
	Verification *Verification `json:"verification,omitempty"` // the last one
	// Rows is how many rows the table had when a fill last got all of them.
	Rows int64 `json:"rows,omitempty"`
	// Broker is the ID of the embedded broker that holds the fills' messages and offsets, since BrokerSince; "" for a real Kafka.
	Broker      string    `json:"broker,omitempty"`
	BrokerSince time.Time `json:"broker_since,omitzero"`
	// Adopted is the hash of a definition that an operator has allowed to delete most documents in place, until its fill begins.
	Adopted string `json:"adopted,omitempty"`
}

// Definition says what the documents of a store are. A fill keeps its own, so that it stays current after the file has changed.
type Definition struct {
	// Hash covers all that the documents depend on, also what is not kept here, such as the settings of an index.
	Hash     string `json:"hash"`
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	Topic    string `json:"topic"`
	Query    string `json:"query,omitempty"`
	// Booleans are the fields that the target wants as true or false.
	Booleans []string `json:"booleans,omitempty"`
	// Place names the target without address and login: "index products", "redis products:".
	Place string `json:"place"`
	// InPlace is set if a new fill writes over the documents of the former one.
	InPlace bool `json:"in_place,omitempty"`
	// Queue is set if the target gets the messages themselves, and its own consumers load the rows.
	Queue bool `json:"queue,omitempty"`
}

// Stage says how far a fill is.
type Stage string

// The stages of a fill, in their order.
const (
	Planned Stage = "planned" // a process has to create its place in the target
	Created Stage = "created" // the leader has to set where its consumer group begins, and to order the rows
	Filling Stage = "filling" // the rows are on their way to Kafka
	Sent    Stage = "sent"    // Kafka has all rows, and the sweep behind them
)

// Fill is one copy of all documents, with a consumer group of its own that keeps it current.
type Fill struct {
	Name       string     `json:"name"` // when it began, so a later fill has a higher name: "20261121-103000"
	Definition Definition `json:"definition"`
	Why        string     `json:"why,omitempty"` // why it replaces another fill
	Stage      Stage      `json:"stage"`
	// Backfill is the ID of the backfill that sends its rows; 0: the pipeline sends them to everybody, at its first start.
	Backfill uint64 `json:"backfill,omitempty"`
	// Adopt is set once an operator has allowed this fill to replace the documents that the applications see.
	Adopt bool `json:"adopt,omitempty"`
	// Resending is set on the served fill from UseBroker until its rows were resent and swept.
	Resending bool `json:"resending,omitempty"`
	// Outdated says why another fill has to replace it; "" if none has to.
	Outdated string `json:"outdated,omitempty"`
	// Losses counts the fills before it that were lost in a row, each within an hour of its beginning.
	Losses int `json:"losses,omitempty"`

	// Mark is the number that the target has confirmed last, at Marked. A target with a lower one has lost writes.
	Mark   int64     `json:"mark,omitempty"`
	Marked time.Time `json:"marked,omitzero"`

	// Sweep is the highest sweep that its consumers have read, and Swept the highest one that was carried out.
	Sweep int64 `json:"sweep,omitempty"`
	Swept int64 `json:"swept,omitempty"`

	// Refused lists up to MaxRefused documents that are missing or old, and MoreRefused says whether there are others.
	Refused     []Refusal `json:"refused,omitempty"`
	MoreRefused bool      `json:"more_refused,omitempty"`
	Retried     time.Time `json:"retried,omitzero"` // when they were last loaded again; zero: they are due

	// Fields are the sorted field names of its documents; nil until a process has reported them, and for a fill in place.
	Fields []string `json:"fields,omitempty"`

	Passes Passes `json:"passes,omitzero"`
	Drift  Drift  `json:"drift,omitzero"`
	// LoadWork is the time that the process in charge spent on loading the fill's first documents.
	LoadWork time.Duration `json:"load_work,omitempty"`

	// Trace holds the dependencies of its query; nil until a process has derived them, and after an older leader has rewritten the record.
	Trace *source.Trace `json:"trace,omitempty"`
	// Followed is the fingerprint of the dependencies that the pipeline was last seen to follow; "" if none.
	Followed string `json:"followed,omitempty"`
	// Identity is the last Trace.Identity that was followed; "" until a process has reported one,
	// and after an older leader has rewritten the record.
	Identity string `json:"identity,omitempty"`
}

// Ordered is Fill.Outdated after an operator's command. Every other text tells of a loss.
const Ordered = "an operator has ordered it"

// Lost reports whether the fill lacks documents or changes.
func (f *Fill) Lost() bool { return f.Outdated != "" && f.Outdated != Ordered }

// Began returns the time in the name of the fill.
func (f *Fill) Began() time.Time {
	at, _ := time.Parse(nameLayout, f.Name) // Want has made the name
	return at
}

// Replaceable returns from when on a lost fill is replaced. A target that loses its documents again and again, such as a cache that the
// application flushes, must not keep the database sending all rows.
func (f *Fill) Replaceable() time.Time {
	if f.Losses == 0 {
		return time.Time{}
	}
	return f.Began().Add(15 * time.Second << min(f.Losses-1, 7)) // up to half an hour
}

// Refusal is a document that the query cannot make, or that the target does not take.
type Refusal struct {
	ID  string `json:"id"`
	Why string `json:"why"`
}

// MaxRefused bounds the refused documents that a fill lists. If there are more, the cause is the query or the mapping.
const MaxRefused = 100

// Fills returns the fills that are kept current, the newest last.
func (r *Record) Fills() (all []*Fill) {
	for _, f := range []*Fill{r.Served, r.Next} {
		if f != nil {
			all = append(all, f)
		}
	}
	return all
}

// Newest returns the fill that began last; nil if there is none.
func (r *Record) Newest() *Fill {
	if r.Next != nil {
		return r.Next
	}
	return r.Served
}

// Fill returns the fill of a name; nil if it is not kept current any more.
func (r *Record) Fill(name string) *Fill {
	for _, f := range r.Fills() {
		if f.Name == name {
			return f
		}
	}
	return nil
}

// Group returns the name of a fill's consumer group. cluster is the name of the file.
func Group(cluster, store, fill string) string { return cluster + "-store-" + store + "-" + fill }

// IsGroup reports whether a consumer group is that of any fill of a store, also of one that has been forgotten.
func IsGroup(group, cluster, store string) bool {
	fill, found := strings.CutPrefix(group, Group(cluster, store, ""))
	_, err := time.Parse(nameLayout, fill)
	return found && err == nil
}

// Want begins a new fill unless the newest one is of this definition and in order. This is the one repair of a store.
func (r *Record) Want(d Definition, now time.Time) {
	next := &Fill{Name: now.UTC().Format(nameLayout), Definition: d, Stage: Planned}
	if newest := r.Newest(); newest != nil {
		switch {
		case newest.Definition.Hash != d.Hash:
			next.Why = "its query or its settings have changed"
		case newest.Outdated == Ordered:
			next.Why, next.Adopt = Ordered, d.InPlace // for an index, the order does not mean that a smaller one may take its place
		case newest.Lost() && !now.Before(newest.Replaceable()):
			next.Why = newest.Outdated
			if now.Sub(newest.Began()) < time.Hour {
				next.Losses = newest.Losses + 1
			}
		default:
			return
		}
		// Two fills may begin in one second, and the clock of a new leader may be behind.
		if next.Name <= newest.Name {
			next.Name = newest.Began().Add(time.Second).Format(nameLayout)
		}
	}
	if r.Adopted == d.Hash && d.Hash != "" {
		next.Adopt, r.Adopted = true, ""
	}
	r.retire(r.Next)
	r.Next = next
	if d.InPlace { // both fills would write to the same keys, each with its own query
		r.retire(r.Served)
		r.Served = nil
	}
}

const nameLayout = "20060102-150405"

// retire ends a fill, if there is one.
func (r *Record) retire(f *Fill) {
	const maxFormer = 20 // beyond that, deleting fails for good, as without the right to it
	if f == nil {
		return
	}
	r.Former = append(r.Former, f.Name)
	r.Former = r.Former[max(0, len(r.Former)-maxFormer):]
}

// Apply takes in an event. One of a fill that has been replaced meanwhile changes nothing.
func (r *Record) Apply(e *Event, now time.Time) {
	if e.Removed {
		r.Former = slices.DeleteFunc(r.Former, func(name string) bool { return name == e.Fill })
	}
	f := r.Fill(e.Fill)
	if f == nil {
		return
	}
	if e.Created && f.Stage == Planned {
		f.Stage, f.Marked = Created, now
	}
	if f.Outdated == "" {
		f.Outdated = e.Outdated
	}
	if e.Mark > f.Mark {
		f.Mark, f.Marked = e.Mark, now
	}
	f.Sweep, f.Swept = max(f.Sweep, e.Sweep), max(f.Swept, e.Swept)
	f.Resending = f.Resending && (e.Swept == 0 || f.Stage != Sent)
	f.refuse(e, now)
	if e.Fields != nil {
		f.Fields = e.Fields
	}
	if e.TakeOver != "" && f == r.Served && r.Next != nil && r.Next.Definition.Hash == e.TakeOver {
		f.Definition.Query = r.Next.Definition.Query
	}
	if e.Trace != nil {
		f.Trace = e.Trace
	}
	if e.Regular != nil {
		f.Passes.Regular = *e.Regular
	}
	if e.Pass != nil {
		f.Passes.Apply(e.Pass, now)
	}
	if e.Drift != nil && e.Drift.Documents > f.Drift.Documents {
		f.Drift = *e.Drift
	}
	if e.RequestPass != "" {
		f.RequestPass(e.RequestPass, source.Commit{})
	}
	if e.Served && f == r.Next {
		r.retire(r.Served)
		r.Served, r.Next, f.LoadWork = f, nil, e.LoadWork
		if v := r.Verification; v != nil && !v.Ended.IsZero() { // its result is that of another fill
			r.Verification = &Verification{ID: v.ID}
		}
	}
	if v := r.Verification; v != nil && e.Verified != nil && e.Verified.ID == v.ID && v.Runs() {
		v.Counts, v.Ended = e.Verified.Counts, now
		if v.Repair && !v.Automatic {
			f.Passes.confirm(now)
		}
	}
}

func (f *Fill) refuse(e *Event, now time.Time) {
	f.Refused = slices.DeleteFunc(f.Refused, func(r Refusal) bool { return slices.Contains(e.Accepted, r.ID) })
	if e.Retried || len(f.Refused) == 0 && len(e.Refused) > 0 {
		f.Retried = now
	}
	for _, one := range e.Refused {
		switch at := slices.IndexFunc(f.Refused, func(r Refusal) bool { return r.ID == one.ID }); {
		case at >= 0:
			f.Refused[at] = one
		case len(f.Refused) < MaxRefused:
			f.Refused = append(f.Refused, one)
		default:
			f.MoreRefused = true
		}
	}
	f.MoreRefused = f.MoreRefused || e.MoreRefused
}
