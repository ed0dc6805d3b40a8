package api

import (
	"encoding/json"

	"github.com/kafkasync/kafkasync"
)

// Order is one of Recover, SetPosition, Forget, Drop, Pause, Resume, Members, Transfer, Acknowledge, StartBackfill, SteerBackfill, CloseGap,
// SteerStore, ReportStore and Reload.
type Order interface {
	// Command returns the command line that gives the order, for the log and the page.
	Command() string
}

// Recover restarts a stopped pipeline, and records the lost changes as gaps. One of
// NewSlot, AdoptSlot and SkipTo is set.
type Recover struct {
	Pipeline  string `json:"-"`
	NewSlot   bool   `json:"new_slot"`
	AdoptSlot bool   `json:"adopt_slot"`
	SkipTo    string `json:"skip_to"`
	AcceptGap bool   `json:"accept_gap"`
}

// SetPosition moves the position from which a pipeline reads.
type SetPosition struct {
	Pipeline string `json:"-"`
	Position string `json:"position"`
	DryRun   bool   `json:"dry_run"`
}

// Forget ends the coverage of a table that no rule captures any more.
type Forget struct {
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	DryRun   bool   `json:"dry_run"`
}

// Drop removes what a pipeline made on its server, and all that the cluster remembers of it.
type Drop struct {
	Pipeline string `json:"-"`
	DryRun   bool   `json:"dry_run"`
}

// Pause makes a pipeline neither read nor publish until Resume.
type Pause struct {
	Pipeline string `json:"-"`
}

// Resume ends a pause.
type Resume struct {
	Pipeline string `json:"-"`
}

// Members changes which nodes belong to the cluster. One of Add and Remove is set.
type Members struct {
	Add    string `json:"add"`    // the id of a node
	Raft   string `json:"raft"`   // host:port at which the others reach the node that is added
	Remove string `json:"remove"` // the id of a node
	DryRun bool   `json:"dry_run"`
}

// Transfer makes another node lead.
type Transfer struct {
	To     string `json:"to"` // the id of a node; "": whichever has received most
	DryRun bool   `json:"dry_run"`
}

// Acknowledge takes the delay messages that were lost so far as dealt with.
type Acknowledge struct{}

// Reload makes the node that receives it read its config file again.
type Reload struct {
	SHA256 string `json:"sha256"` // in hex; if set, the node refuses a file with another checksum
}

// Result is the outcome of a command. As for Status, its JSON is a public contract.
type Result struct {
	Done bool     `json:"done"` // false: a dry run; nothing was changed
	Text string   `json:"text"` // for a person: what was done, or would be
	Gaps []Gap    `json:"gaps"` // recorded by the order, or to be closed by it after a dry run; one without an end gets it with the pipeline's next position
	Left []string `json:"left"` // statements that an operator has to run on the server
	// Backfills are those that the command has started or changed.
	Backfills []Backfill `json:"backfills,omitempty"`
	// Verification is the ID of the verification of a store that the command has begun.
	Verification int `json:"verification,omitempty"`
	// Except lists what a WaitStore has not waited for.
	Except []string `json:"except,omitempty"`
	// Answer is the record.Answer to a ReportStore.
	Answer json.RawMessage `json:"answer,omitempty"`
}

// The codes of a Refusal. They are HTTP status codes, also between nodes.
const (
	Invalid     = 400
	NotFound    = 404
	Conflict    = 409
	Unavailable = 503
	TimedOut    = 504
)

// Refusal is why a command was not carried out. Nothing was changed.
type Refusal struct { //nolint:errname // a word of the domain, as Fault is
	Code  int // of the HTTP answer
	Fault kafkasync.Fault
}

func (r *Refusal) Error() string { return r.Fault.Error() }

// Unwrap returns the fault.
func (r *Refusal) Unwrap() error { return &r.Fault }

// Failure is the JSON of an answer that is not a Result.
type Failure struct {
	Error string `json:"error"`
	Risk  string `json:"risk"`
	Fix   string `json:"fix"`
}

// Refuse returns a Refusal with one of the codes above.
func Refuse(code int, what, risk, fix string) error {
	return &Refusal{Code: code, Fault: kafkasync.Fault{Class: kafkasync.Stop, What: what, Risk: risk, Fix: fix}}
}
