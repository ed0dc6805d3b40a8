package record

import (
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// ReportEvery is how often a process reports a busy store while no initial load or reindex is
// running.
const ReportEvery = time.Second

// IdleReportEvery is how often a process reports an idle store whose status does not change.
// Between two reports, the process's long poll keeps the store alive: see api.ListenStores.
const IdleReportEvery = 10 * time.Second

// ProcessTimeout is how long a process may go without reporting before the leader considers it
// dead.
const ProcessTimeout = 10 * time.Second

// FixReindexing is the remedy suggested for an error that the running reindex will resolve.
const FixReindexing = "wait for the reindex; 'kafkasync store list' shows the progress"

// Report is a process's status for one store, as sent to the leader. The leader ignores unknown
// fields.
type Report struct {
	Process    string     `json:"process"`    // unique ID of the process
	Definition Definition `json:"definition"` // from the process's config file
	// Ready is set if the target is reachable, and the query may run.
	Ready      bool `json:"ready"`
	Verifiable bool `json:"verifiable"` // the target can be read back
	// Derives is set if the process determines which tables the query reads, which earlier releases
	// do not.
	Derives bool `json:"derives,omitempty"`
	// Started is when the process last loaded its config file, by its own clock.
	Started time.Time `json:"started,omitzero"`
	// PassShare is the share of time that reconciliation passes may take; 0 means DefaultShare.
	PassShare float64 `json:"pass_share,omitempty"`
	// Shrinks is set while the query would delete more than half of the documents in place. The
	// process is not ready until an operator consents (Record.Adopted).
	Shrinks bool `json:"shrinks,omitempty"`

	// Held is set if LastError waits for an operator's confirmation (see HoldError).
	Held bool `json:"held,omitempty"`
	// Foreign is set if LastError says that the target belongs to another owner.
	Foreign bool `json:"foreign,omitempty"`
	// LastError is the error that blocks the process, or nil.
	LastError *kafkasync.Fault `json:"trouble,omitempty"`
	// Warnings say which changes do not reach the documents.
	Warnings []kafkasync.Fault `json:"warnings,omitempty"`
	// Written counts the documents that the process has written or deleted since its start.
	Written uint64 `json:"written,omitempty"`
	// Embedded holds the counters of the embedding step since the process last loaded its config
	// file.
	Embedded EmbedCounts `json:"embedded,omitzero"`
	// Generations holds the progress of each generation, by name.
	Generations map[string]Progress `json:"fills,omitempty"`

	// Event is stored in Raft before the leader answers. It may be nil.
	Event *Event `json:"event,omitempty"`
	// CaughtUp is the ID of the last catch-up request (Answer.CatchUp) that this process has
	// completed.
	CaughtUp int64 `json:"caught_up,omitempty"`
	// Drained is the ID of the last drain request (Answer.Drain) that this process has completed.
	Drained int64 `json:"drained,omitempty"`
	// Analyzed is the ID of the last request to analyze the query (Answer.Analyze) that this
	// process has completed. It is nil for a process of an earlier release, which also ignores
	// Answer.Hurry.
	Analyzed *int64 `json:"analyzed,omitempty"`
	// Number requests a sequence number in Answer.Seq.
	Number bool `json:"number,omitempty"`
}

// Progress is one process's progress with an index generation.
type Progress struct {
	Behind    time.Duration `json:"behind"`    // age of the oldest unfinished message
	Documents int64         `json:"documents"` // in the target; -1 if not counted
	Checked   int64         `json:"checked"`   // documents checked by the running verification
	// PendingVectors counts the documents whose vectors are missing or outdated.
	PendingVectors int64 `json:"pending_vectors,omitempty"`
}

// Event is a change to the Raft state of an index generation. Events are idempotent.
type Event struct {
	Generation string `json:"fill"`

	Created  bool   `json:"created,omitempty"`  // the generation exists in the target
	Served   bool   `json:"served,omitempty"`   // applications see the generation
	Removed  bool   `json:"removed,omitempty"`  // the generation was deleted from the target
	Outdated string `json:"outdated,omitempty"` // why the generation must be replaced

	Mark  int64 `json:"mark,omitempty"`  // the target has this mark
	Sweep int64 `json:"sweep,omitempty"` // a message with this sweep was read
	Swept int64 `json:"swept,omitempty"` // this sweep is complete

	Refused     []Refusal `json:"refused,omitempty"`
	MoreRefused bool      `json:"more_refused,omitempty"` // more were rejected than Refused lists
	Accepted    []string  `json:"accepted,omitempty"`     // previously rejected IDs
	Retried     bool      `json:"retried,omitempty"`      // all rejected documents were retried

	Verified *Verification `json:"verified,omitempty"`

	Fields []string `json:"fields,omitempty"` // see Generation.Fields
	// TakeOver switches the live index, whose query is broken, to the query of the running reindex.
	// It is the hash of that reindex's definition.
	TakeOver string `json:"take_over,omitempty"`

	Trace *source.Trace `json:"trace,omitempty"` // the query's dependencies

	Regular     *string       `json:"regular,omitempty"`      // the new value of Passes.Regular
	RequestPass string        `json:"request_pass,omitempty"` // why the generation needs one more pass
	Pass        *PassEvent    `json:"pass,omitempty"`
	Drift       *Drift        `json:"drift,omitempty"`
	LoadWork    time.Duration `json:"load_work,omitempty"` // with Served: see Generation.LoadWork

	Embedding *Embedding `json:"embedding,omitempty"` // new probes, and tokens to add
}

// Answer is the leader's response to a report.
type Answer struct {
	Record Record    `json:"record"`
	Now    time.Time `json:"now"` // by the leader's clock, like all times in the record
	// InCharge is set for the one process that runs the store's singleton tasks. If two processes
	// briefly run them, that only wastes work.
	InCharge bool `json:"in_charge"`
	// Processes is the number of live processes; 0 from a leader of an earlier release.
	Processes int `json:"processes,omitempty"`

	// Installation is the random id that marks the targets; "" from a leader of an earlier release.
	Installation string `json:"installation,omitempty"`
	// Ephemeral is set under 'run --ephemeral'.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// TakeOver is set if an operator has allowed the index that is loading to replace another
	// owner's documents.
	TakeOver bool `json:"take_over,omitempty"`

	// Position is the pipeline's checkpoint. It determines which server the documents are loaded
	// from.
	Position source.Position `json:"position"`
	// Unpublished is the age of the oldest change that Kafka does not have yet; -1 while the
	// pipeline is not streaming.
	Unpublished time.Duration `json:"unpublished"`
	// TouchBackfills are the IDs of the backfills that still have to publish the rows related to
	// changed rows.
	TouchBackfills []uint64 `json:"lookups,omitempty"`
	// CatchUp is a request ID that changes with each 'store wait' command. The process in charge
	// then waits until the live index has applied all messages that Kafka has, and makes them
	// searchable.
	CatchUp int64 `json:"catch_up,omitempty"`
	// Drain is a request ID that is set while a node with the embedded broker stops. It is like
	// CatchUp, except that the documents need not be searchable or have their vectors.
	Drain int64 `json:"drain,omitempty"`
	// Analyze is a request ID. It is not 0 while a 'store wait' command needs a new analysis of
	// which tables the live index's query reads.
	Analyze int64 `json:"analyze,omitempty"`
	// Hurry is the ID of the last reconciliation pass that must run unthrottled, because a 'store
	// wait' command waits for it.
	Hurry int `json:"hurry,omitempty"`
	// Background is set if the leader supports background passes.
	Background bool `json:"background,omitempty"`
	// News is the revision number on which a process long-polls. The leader changes it whenever one
	// of the fields Record, CatchUp, Drain and Analyze changes: see api.ListenStore. A leader of an
	// earlier release leaves it 0.
	News int64 `json:"news,omitempty"`
	// Seq is higher than the sequence number of every message so far, and lower than that of every
	// later change; 0 while the pipeline is not streaming.
	Seq int64 `json:"seq,omitempty"`
}

// Bulletin is the leader's response to a process's long poll for all of its stores
// (api.ListenStores).
type Bulletin struct {
	// News holds the current revision number (Answer.News) of each store for which the request had
	// another one. It is 0 if the leader has no recent report of the store from this process.
	News      map[string]int64           `json:"news,omitempty"`
	Positions map[string]source.Position `json:"positions"` // Answer.Position, by pipeline
}

// Idle reports whether the store only follows its table, so that nothing depends on the leader
// receiving a report within seconds. A background pass does not count, because it can rest for
// hours.
func (a *Answer) Idle() bool {
	r, f := &a.Record, a.Record.Served
	if f == nil || r.Next != nil || len(r.Retired) > 0 || r.Verification.IsRunning() {
		return false
	}
	p := &f.Passes
	loaded := f.Stage == Sent && f.Sweep == f.Swept && !f.Resending && f.Outdated == "" && !f.MoreRefused
	traced := f.Trace != nil && !f.HasUntrackedSchemaChange() && p.Regular == "" && !f.RepairedDriftRecently(a.Now)
	return loaded && traced && p.Requested == nil && (p.Current == nil || p.Current.IsBackground())
}
