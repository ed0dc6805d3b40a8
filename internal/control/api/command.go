package api

import (
	"encoding/json"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Command is an admin command, such as Recover, Pause or StartBackfill.
type Command interface {
	// CommandLine returns the equivalent command line, for the log and the status page.
	CommandLine() string
}

// Recover restarts a stopped pipeline, and records the lost changes as gaps. One of
// NewSlot, AdoptSlot and SkipTo is set.
type Recover struct {
	Pipeline  string `json:"-"`
	NewSlot   bool   `json:"new_slot"`
	AdoptSlot bool   `json:"adopt_slot"`
	SkipTo    string `json:"skip_to"`
	AcceptGap bool   `json:"accept_gap"`
	// NothingMissed vouches that the slot of AdoptSlot begins where the pipeline has stopped.
	NothingMissed bool `json:"nothing_missed,omitempty"`
}

// HasOneMode reports whether exactly one of NewSlot, AdoptSlot and SkipTo is set.
func (r Recover) HasOneMode() bool {
	if r.SkipTo != "" {
		return !r.NewSlot && !r.AdoptSlot
	}
	return r.NewSlot != r.AdoptSlot
}

// Adopt takes over what another installation or program owns: the config file's name, the topics
// that wait, the replication slots of pipelines that have not started, and the stores' targets.
type Adopt struct {
	DryRun bool `json:"dry_run"`
}

// SetPosition moves the position from which a pipeline reads.
type SetPosition struct {
	Pipeline string `json:"-"`
	Position string `json:"position"`
	DryRun   bool   `json:"dry_run"`
}

// ForgetTable removes a table that no rule captures any more from the pipeline's list of captured
// tables. For dropped tables, it declines or approves their truncate.
type ForgetTable struct {
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"` // for dropped tables, it may be a pattern
	Truncate bool   `json:"truncate,omitempty"`
	DryRun   bool   `json:"dry_run"`
}

// Drop removes a pipeline's objects from the database server, and the pipeline's state from the
// cluster.
type Drop struct {
	Pipeline string `json:"-"`
	DryRun   bool   `json:"dry_run"`
}

// Pause stops a pipeline from reading and publishing until Resume.
type Pause struct {
	Pipeline string `json:"-"`
}

// Resume ends a pause.
type Resume struct {
	Pipeline string `json:"-"`
}

// ChangeMembers changes which nodes belong to the cluster. One of Add and Remove is set.
type ChangeMembers struct {
	Add    string `json:"add"`    // the id of a node
	Raft   string `json:"raft"`   // host:port at which the others reach the node that is added
	Remove string `json:"remove"` // the id of a node
	DryRun bool   `json:"dry_run"`
}

// Transfer transfers leadership to another node.
type Transfer struct {
	To     string `json:"to"` // the id of a node; "": the most up-to-date one
	DryRun bool   `json:"dry_run"`
}

// Acknowledge is the command that clears the warning about lost delay messages: messages that were
// due to be sent a second time after a delay, but never were.
type Acknowledge struct{}

// ForgetConsumer ends the report of an ExpiredConsumer, or prevents it for a consumer that has been
// stopped for good.
type ForgetConsumer struct {
	Group string `json:"group"`
}

// Reload makes the receiving node reread its config file.
type Reload struct {
	SHA256 string `json:"sha256"` // in hex; if set, the node refuses a file with another checksum
}

// Result is the outcome of a command. Like Status, its JSON is a public contract.
type Result struct {
	Done bool   `json:"done"` // false: a dry run; nothing was changed
	Text string `json:"text"` // a description of what was done, or would be
	// Warning repeats the part of Text that says what "backfill start" does to running backfills,
	// and to withheld deletes.
	Warning string `json:"warning,omitempty"`
	// Gaps lists the gaps (ranges of missed changes) that the command recorded. An open-ended gap
	// will end at the next position that the pipeline commits. In a dry run of CloseGap, the field
	// lists the gaps that the command would delete.
	Gaps []Gap    `json:"gaps"`
	Left []string `json:"left"` // statements that an operator has to run on the server
	// Remains is set by the command "pipeline drop".
	Remains []Remains `json:"remains,omitempty"`
	// Backfills lists the backfills that the command started or changed.
	Backfills []Backfill `json:"backfills,omitempty"`
	// Verification is the ID of the verification that "store verify" started.
	Verification int `json:"verification,omitempty"`
	// Except is set by the command "store wait". It describes what may still be missing from the
	// store although the wait succeeded, such as rejected documents.
	Except []string `json:"except,omitempty"`
	// Explanation is set by the command "store explain".
	Explanation *record.Explanation `json:"explanation,omitempty"`
	// Row is set by an ExplainRow.
	Row *RowStory `json:"row,omitempty"`
	// Answer is the leader's reply to a store process: a record.Answer for StoreHeartbeat, or a
	// record.LongPollResponse for AllStoresLongPoll.
	Answer json.RawMessage `json:"answer,omitempty"`
}

// The values of Refusal.Code. They are HTTP status codes, even in requests between nodes.
const (
	Invalid     = 400
	NotFound    = 404
	Conflict    = 409
	Unavailable = 503
	TimedOut    = 504
)

// Refusal is the error of a rejected command. Nothing was changed.
type Refusal struct { //nolint:errname // a word of the domain, as Fault is
	Code  int // the HTTP status code
	Fault kafkasync.Fault
}

func (r *Refusal) Error() string { return r.Fault.Error() }

// Unwrap returns the fault.
func (r *Refusal) Unwrap() error { return &r.Fault }

// Failure is the JSON body of an error response.
type Failure struct {
	Error string `json:"error"`
	Risk  string `json:"risk"`
	Fix   string `json:"fix"`
}

// Refuse returns a Refusal with one of the codes above.
func Refuse(code int, what, risk, fix string) error {
	return &Refusal{Code: code, Fault: kafkasync.Fault{Class: kafkasync.Stop, What: what, Risk: risk, Fix: fix}}
}
