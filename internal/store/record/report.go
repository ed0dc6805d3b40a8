package record

import (
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// ReportEvery is how often a process reports while a store only follows its table.
const ReportEvery = time.Second

// SilentAfter is when the leader takes a process that has not reported for dead.
const SilentAfter = 10 * time.Second

// FixFilling is the fix of an error that ends with the new fill.
const FixFilling = "wait for the reindex; 'kafkasync store list' shows the progress"

// Report is what a process tells the leader about one store. A node ignores the fields that it does not know.
type Report struct {
	Process    string     `json:"process"`           // tells it from the other processes
	Definition Definition `json:"definition"`        // as its file has it
	Ready      bool       `json:"ready"`             // the target has answered, and the query may run
	Verifiable bool       `json:"verifiable"`        // the documents can be read back from the target
	Derives    bool       `json:"derives,omitempty"` // the process derives dependencies, which earlier releases do not
	// Started is when the process last loaded its config file, by its own clock.
	Started time.Time `json:"started,omitzero"`
	// PassShare is the share of time that passes may take; 0 means DefaultShare.
	PassShare float64 `json:"pass_share,omitempty"`
	// Shrinks is set while the query would delete more than half of the documents in place. The process is not ready until Record.Adopted.
	Shrinks bool `json:"shrinks,omitempty"`

	// Held is set if LastError is a HoldError.
	Held bool `json:"held,omitempty"`
	// Foreign is set if LastError says that the target belongs to another owner.
	Foreign bool `json:"foreign,omitempty"`
	// LastError says why the process waits; nil if it does not.
	LastError *kafkasync.Fault `json:"trouble,omitempty"`
	// Warnings say which changes do not reach the documents.
	Warnings []kafkasync.Fault `json:"warnings,omitempty"`
	// Written counts the documents that the process has written or deleted since its start.
	Written uint64 `json:"written,omitempty"`
	// Fills holds the progress by the name of the fill.
	Fills map[string]Progress `json:"fills,omitempty"`

	// Event is stored before the leader answers; nil if nothing has happened.
	Event *Event `json:"event,omitempty"`
	// CaughtUp is the last Answer.CatchUp that this process has carried out.
	CaughtUp int64 `json:"caught_up,omitempty"`
	// Analyzed is the last Answer.Analyze that this process has carried out. It is nil for a process
	// of an earlier release, which also ignores Answer.Hurry.
	Analyzed *int64 `json:"analyzed,omitempty"`
	// Number asks for Answer.Seq.
	Number bool `json:"number,omitempty"`
}

// Progress is how far one process is with a fill.
type Progress struct {
	Behind    time.Duration `json:"behind"`    // the age of the oldest message in its hands
	Documents int64         `json:"documents"` // in the target; -1: it has not counted them
	Checked   int64         `json:"checked"`   // by the verification that it runs
}

// Event is something that has happened to a fill. To tell it twice does no harm.
type Event struct {
	Fill string `json:"fill"`

	Created  bool   `json:"created,omitempty"`  // the target has a place for it
	Served   bool   `json:"served,omitempty"`   // the applications see it
	Removed  bool   `json:"removed,omitempty"`  // the target has it no more
	Outdated string `json:"outdated,omitempty"` // why it lacks changes

	Mark  int64 `json:"mark,omitempty"`  // the target has this mark
	Sweep int64 `json:"sweep,omitempty"` // a message with this sweep was read
	Swept int64 `json:"swept,omitempty"` // this sweep was carried out

	Refused     []Refusal `json:"refused,omitempty"`
	MoreRefused bool      `json:"more_refused,omitempty"` // beside those in Refused
	Accepted    []string  `json:"accepted,omitempty"`     // IDs that were refused before
	Retried     bool      `json:"retried,omitempty"`      // all refused documents were loaded again

	Verified *Verification `json:"verified,omitempty"`

	Fields []string `json:"fields,omitempty"` // see Fill.Fields
	// TakeOver is the hash of the next fill's definition, whose query the served fill uses from now on.
	TakeOver string `json:"take_over,omitempty"`

	Trace *source.Trace `json:"trace,omitempty"` // the dependencies of its query

	Regular     *string       `json:"regular,omitempty"`      // the new value of Passes.Regular
	RequestPass string        `json:"request_pass,omitempty"` // why the fill needs one more pass
	Pass        *PassEvent    `json:"pass,omitempty"`
	Drift       *Drift        `json:"drift,omitempty"`
	LoadWork    time.Duration `json:"load_work,omitempty"` // with Served: see Fill.LoadWork
}

// Answer is what the leader answers to a report.
type Answer struct {
	Record Record    `json:"record"`
	Now    time.Time `json:"now"` // by the leader's clock, like all times of the record
	// InCharge is set for one of the processes, which does what has to be done only once. If two of them do it, that costs only time.
	InCharge bool `json:"in_charge"`

	// Installation is the random id that marks the targets; "" from a leader of an earlier release.
	Installation string `json:"installation,omitempty"`
	// Ephemeral is set under 'run --ephemeral'.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// TakeOver is set if an operator has allowed the next fill to replace another owner's documents.
	TakeOver bool `json:"take_over,omitempty"`

	// Position is the checkpoint of the pipeline. It says which server the documents are loaded from.
	Position source.Position `json:"position"`
	// Unpublished is the age of the oldest change that Kafka does not have yet; -1 while the pipeline does not read.
	Unpublished time.Duration `json:"unpublished"`
	// Lookups are the IDs of the backfills that still have to publish touched rows.
	Lookups []uint64 `json:"lookups,omitempty"`
	// CatchUp has a new value for each 'store wait'. The process in charge then waits until the served fill has handled all messages
	// that Kafka has, and makes them searchable.
	CatchUp int64 `json:"catch_up,omitempty"`
	// Analyze is not 0 while a 'store wait' needs the served fill's dependencies derived again.
	Analyze int64 `json:"analyze,omitempty"`
	// Hurry is the ID of the served fill's last pass that a 'store wait' needs without throttling.
	Hurry int `json:"hurry,omitempty"`
	// Background is set if the leader supports background passes.
	Background bool `json:"background,omitempty"`
	// News changes with Record, CatchUp and Analyze: see api.ListenStore. A leader of an earlier release leaves it 0.
	News int64 `json:"news,omitempty"`
	// Seq is higher than that of every message so far, and lower than that of every later change; 0 while the pipeline does not read.
	Seq int64 `json:"seq,omitempty"`
}
