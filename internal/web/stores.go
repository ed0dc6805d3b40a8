package web

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Store is an entry under stores of the file, or one that was.
type Store struct {
	Name      string `json:"name"`
	Pipeline  string `json:"pipeline"`
	Table     string `json:"table"`
	State     string `json:"state"`     // see StoreStarting
	Processes int    `json:"processes"` // that keep it
	Documents int64  `json:"documents"` // in the target; -1 while that is not known
	// BehindSeconds is the age of the oldest message that is not carried out; -1 while that is not known.
	BehindSeconds float64 `json:"behind_seconds"`
	Trouble
	// Filling is the new fill; null if there is none.
	Filling *StoreFill `json:"filling"`
	// Refused lists documents that are missing or old; MoreRefused says whether there are others.
	Refused     []record.Refusal `json:"refused"`
	MoreRefused bool             `json:"more_refused"`
	// Warnings say which changes do not reach the documents.
	Warnings     []kafkasync.Fault    `json:"warnings"`
	Verification *record.Verification `json:"verification"` // the last one; null if there was none
	Removed      bool                 `json:"removed"`      // the file does not name it any more
}

// The states of a store.
const (
	StoreStarting  = "starting"  // no process has reported yet
	StoreFilling   = "filling"   // a new fill gets all rows; a former one stays current meanwhile
	StoreFollowing = "following" // it is complete, and takes the changes
	StoreWaiting   = "waiting"   // the error says for what
)

// StoreFill is the progress of a new fill.
type StoreFill struct {
	Why       string `json:"why"`       // why it replaces another one; "" for the first
	Documents int64  `json:"documents"` // in the target; -1 while that is not known
	Total     int64  `json:"total"`     // about how many rows the table has; -1 while that is not known
}

// SteerStore is an operator's order about a store.
type SteerStore struct {
	Store  string `json:"store"`
	Do     string `json:"do"`     // rebuild, verify, retry, adopt or drop
	Repair bool   `json:"repair"` // verify puts the differences right
	DryRun bool   `json:"dry_run"`
}

// ReportStore is the report of a process that keeps a store. It is carried like an order, but is no part of the public contract.
type ReportStore struct {
	Store  string          `json:"store"`
	Report json.RawMessage `json:"report"` // a record.Report, of which a node may not know all fields
}

func (a *api) storeRoutes(mux *http.ServeMux) {
	route(a, mux, "stores/{name}/report", func(o *ReportStore, r *http.Request) { o.Store = r.PathValue("name") })
	for _, do := range []string{"rebuild", "verify", "retry", "adopt", "drop"} {
		route(a, mux, "stores/{name}/"+do, func(o *SteerStore, r *http.Request) { o.Store, o.Do = r.PathValue("name"), do })
	}
}

func (a *api) stores(w http.ResponseWriter, r *http.Request) {
	a.json(w, StoresJSON(a.report.Status(r.Context()).Stores))
}

// StoresJSON returns stores without a nil list, which would be null.
func StoresJSON(stores []Store) []Store {
	all := make([]Store, len(stores))
	for i, s := range stores {
		s.Refused, s.Warnings = list(s.Refused), list(s.Warnings)
		all[i] = s
	}
	return all
}

// DocumentsText returns the number of documents for a person.
func (s *Store) DocumentsText() string {
	if s.Documents < 0 {
		return "not known"
	}
	return Grouped(s.Documents)
}

// Activities returns what a store does beside following its table, and the result of its last verification.
func (s *Store) Activities() (all []Activity) {
	if f := s.Filling; f != nil {
		a := Activity{Text: "is being filled", Share: -1}
		if f.Why != "" {
			a.Text += " anew, because " + f.Why
		}
		if f.Documents >= 0 {
			a.Text += ": " + Count(int(f.Documents), "document")
		}
		if f.Documents >= 0 && f.Total > f.Documents {
			a.Text, a.Share = a.Text+" of about "+Grouped(f.Total), float64(f.Documents)/float64(f.Total)
		}
		all = append(all, a)
	}
	switch v := s.Verification; {
	case v.Runs():
		a := Activity{Text: "is being verified: " + Count(int(v.Checked), "document") + " so far", Share: -1}
		if s.Documents > 0 {
			a.Share = min(1, float64(v.Checked)/float64(s.Documents))
		}
		all = append(all, a)
	case v != nil:
		a := Activity{Text: "was verified " + v.Ended.UTC().Format("2006-01-02 15:04 UTC"), Share: -1}
		if !s.differs() { // else a problem has the numbers
			a.Text += ": " + Verified(&v.Counts)
		}
		all = append(all, a)
	}
	return all
}

// Verified returns the result of a verification for a person.
func Verified(c *record.Counts) string {
	if c.Wrong() == 0 {
		return "it equals its query, with " + Count(int(c.Checked), "document")
	}
	text := fmt.Sprintf("of %s, %s missing and %s different; %s too many", Count(int(c.Checked), "document"), Grouped(c.Missing), Grouped(c.Different), Grouped(c.Extra))
	if c.Repaired > 0 {
		text += "; " + Grouped(c.Repaired) + " repaired"
	}
	return text + " (such as " + Joined(c.Examples, len(c.Examples)) + ")"
}

// Problems returns what is wrong with a store.
func (s *Store) Problems() (found []Problem) {
	about := "Store " + s.Name
	switch {
	case s.Name == "":
		found = append(found, s.problem("the stores", "No store is kept: "))
	case s.Error != "":
		found = append(found, s.Waiting())
	case s.BehindSeconds >= behindLimit && s.Filling == nil:
		found = append(found, Problem{
			What: about + " is " + Seconds(s.BehindSeconds) + " behind its topic",
			Fix:  "if it does not get better, look at the load of its target and of the database, or run more processes of 'kafkasync stores'",
		})
	}
	if len(s.Refused) > 0 || s.MoreRefused {
		found = append(found, s.refusals())
	}
	if s.differs() {
		found = append(found, s.difference())
	}
	for _, w := range s.Warnings {
		found = append(found, Trouble{Fault: &w}.problem("store "+s.Name, about+": "))
	}
	return found
}

// Waiting returns the problem of a store that has an error.
func (s *Store) Waiting() Problem {
	p := s.problem("store "+s.Name, "Store "+s.Name+" waits: ")
	p.Fix = cmp.Or(p.Fix, fixWait)
	return p
}

func (s *Store) refusals() Problem {
	b := storeButton("Retry", "The refused documents are loaded and written again.", SteerStore{Store: s.Name, Do: "retry"})
	p := Problem{
		What: "Store " + s.Name + " refuses " + Count(len(s.Refused), "document"), Risk: "they are missing, or stay as they were",
		Fix: "correct the rows, the query or the mapping\nthen: " + b.Command, Buttons: []Button{b},
	}
	if s.MoreRefused {
		p.What = "Store " + s.Name + " refuses more than " + Count(len(s.Refused), "document")
	}
	if len(s.Refused) > 0 {
		p.Detail = "such as " + s.Refused[0].ID + ": " + s.Refused[0].Why
	}
	return p
}

func (s *Store) difference() Problem {
	b := storeButton("Repair", "The store is compared with its query again. Wrong documents are written anew, and those that are too many are deleted.",
		SteerStore{Store: s.Name, Do: "verify", Repair: true})
	p := Problem{What: "Store " + s.Name + " differs from its query", Detail: Verified(&s.Verification.Counts), Fix: b.Command, Buttons: []Button{b}}
	if s.Verification.Emptied() {
		p.Fix = "look whether its table was emptied by mistake\nonly if the rows are gone for good: " + p.Fix
	}
	return p
}

// differs reports whether the last verification has left documents wrong, other than the refused ones: a repair would not help those.
func (s *Store) differs() bool {
	v := s.Verification
	if v == nil || v.Wrong() <= v.Repaired {
		return false
	}
	return v.Wrong()-v.Repaired > int64(len(s.Refused)) || slices.ContainsFunc(v.Examples, func(id string) bool {
		return !slices.ContainsFunc(s.Refused, func(r record.Refusal) bool { return r.ID == id })
	})
}

// StoreProblems returns what is wrong with the stores, each cause once.
func StoreProblems(stores []Store) []Problem { return once((&Status{Stores: stores}).troubledStores()) }

func (s *Status) troubledStores() (found []Problem) {
	for i := range s.Stores {
		found = append(found, s.Stores[i].Problems()...)
	}
	return found
}

// unfilled returns the names of the stores that are not complete yet.
func (s *Status) unfilled() (names []string) {
	for i := range s.Stores {
		if s.Stores[i].State != StoreFollowing {
			names = append(names, s.Stores[i].Name)
		}
	}
	return names
}

// StoreMetrics is a prometheus.Collector for the stores. Only the leader knows them.
type StoreMetrics struct {
	stores func() []Store

	waiting, filling, processes, documents, behind, refused, differences *prometheus.Desc
}

// NewStoreMetrics returns the collector; the caller registers it.
func NewStoreMetrics(stores func() []Store) *StoreMetrics {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("kafkasync_store_"+name, help, []string{"store"}, nil)
	}
	return &StoreMetrics{
		stores:      stores,
		waiting:     desc("waiting", "1 while the store waits for its target, the database, a process or an operator, else 0."),
		filling:     desc("filling", "1 while a new fill gets all rows, else 0."),
		processes:   desc("processes", "Processes that keep the store."),
		documents:   desc("documents", "Documents in the target; none while that is not known."),
		behind:      desc("behind_seconds", "Age of the oldest message that is not carried out; none while that is not known."),
		refused:     desc("refused", "Documents that the query cannot make or the target does not take; 101 stands for more than 100."),
		differences: desc("differences", "Documents that the last verification has found wrong, and has not repaired."),
	}
}

// Describe sends the description of every metric.
func (m *StoreMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.waiting, m.filling, m.processes, m.documents, m.behind, m.refused, m.differences} {
		ch <- d
	}
}

// Collect sends every metric as of now.
func (m *StoreMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, s := range m.stores() {
		refused, differences := len(s.Refused), int64(0)
		if s.MoreRefused {
			refused = record.MostRefused + 1
		}
		if v := s.Verification; v != nil {
			differences = v.Wrong() - v.Repaired
		}
		for d, value := range map[*prometheus.Desc]float64{
			m.waiting: oneIf(s.State == StoreWaiting), m.filling: oneIf(s.Filling != nil), m.processes: float64(s.Processes),
			m.documents: float64(s.Documents), m.behind: s.BehindSeconds, m.refused: float64(refused), m.differences: float64(differences),
		} {
			if value >= 0 {
				send(ch, d, prometheus.GaugeValue, value, s.Name)
			}
		}
	}
}
