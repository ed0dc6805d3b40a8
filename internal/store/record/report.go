package record

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source"
)

// ReportEvery is how often a process sends the leader the status of a busy store, except during an
// initial load or reindex.
const ReportEvery = time.Second

// IdleReportEvery is how often a process sends the leader the unchanged status of an idle store.
// Between two reports, the process's long poll to the leader serves as its heartbeat (see
// api.AllStoresLongPoll). These reports are most of an idle node's work.
const IdleReportEvery = 15 * time.Second

// MaxIdleReportAge is the age of a report at which the leader asks for the next. IdleReportEvery
// must stay below it.
const MaxIdleReportAge = 20 * time.Second

// ProcessTimeout is how long a process may go without reporting before the leader considers it
// dead.
const ProcessTimeout = 10 * time.Second

// FixReindexing is the remedy suggested for an error that the running reindex will resolve. The
// leader recognizes it at the end of a reported fix.
const FixReindexing = "wait for the reindex; 'kafkasync store list' shows the progress"

// Report is a process's status for one store, as sent to the leader.
type Report struct {
	// Has is the Answer.Digest of the record that the process has, or "".
	Has string `json:"has,omitempty"`

	Process    string     `json:"process"`    // unique ID of the process
	Definition Definition `json:"definition"` // from the process's config file
	// Ready is set if the target is reachable, and the query may run.
	Ready      bool `json:"ready"`
	Verifiable bool `json:"verifiable"` // the target can be read back
	// Started is when the process last loaded its config file, by its own clock.
	Started time.Time `json:"started,omitzero"`
	// PassShare throttles the comparison of the store's documents with the query. At 0.05, the
	// comparison may keep one database connection busy for 5% of the time. 0 means
	// DefaultReconcileShare.
	PassShare float64 `json:"pass_share,omitempty"`

	Conditions condition.Set `json:"conditions,omitempty"`
	// Updates says whether the process applies changes to the live generation.
	Updates Updates `json:"updates,omitempty"`

	// Written counts the documents that the process has written or deleted since its start.
	Written uint64 `json:"written,omitempty"`
	// DroppedLogLines counts the log lines that the process has dropped since its start.
	DroppedLogLines uint64 `json:"dropped_log_lines,omitempty"`
	// Embedded counts the process's work on vector embeddings since it last loaded its config file.
	Embedded EmbedCounts `json:"embedded,omitzero"`
	// Cost is the time that the process has spent since it started the store.
	Cost Cost `json:"cost,omitzero"`
	// Paused is true once the process has stopped its work for a pause.
	Paused bool  `json:"paused,omitempty"`
	Reach  Reach `json:"reach,omitzero"`
	// SpotCheck is nil if the target cannot be read back. SpotChecked is the time of the last
	// check, by the leader's clock. It alone causes no report.
	SpotCheck   *SpotCheck `json:"spot_check,omitempty"`
	SpotChecked time.Time  `json:"spot_checked,omitzero"`
	// Explained answers a request ToExplain. It is sent once.
	Explained *ExplainResponse `json:"explained,omitempty"`
	// Generations holds the progress of the live generation and of the generation being built, by
	// Generation.Name.
	Generations map[string]Progress `json:"fills,omitempty"`

	// Event is an optional change to the store's state. The leader commits it to Raft before it
	// answers.
	Event *Event `json:"event,omitempty"`
	// Served has the last request of each kind that the process has fulfilled.
	Served LeaderRequests `json:"served,omitempty"`
	// Number asks the leader to reserve one of the pipeline's message sequence numbers, and to
	// return it in Answer.Seq. A document's version normally comes from its message. The process
	// uses the reserved number for writes that have no message, such as repairs.
	Number bool `json:"number,omitempty"`
}

// IsSetUp is false for a process that could not set the store up. It reports only its conditions,
// and does no work.
func (r *Report) IsSetUp() bool { return r.Definition.Hash != "" }

// Reach says whether a process can use the database and the target. The processes of a store probe
// them only while one of the processes is stalled.
type Reach struct {
	Stalled bool `json:"stalled,omitempty"` // it makes no progress, or has handed over
	Reaches bool `json:"reaches,omitempty"` // it is probing, and its last probe has passed
	// HandedOver is set while the process leaves all work to the others.
	HandedOver bool `json:"handed_over,omitempty"`
}

// Progress is a store process's progress with one generation: the live generation or the one being
// built.
type Progress struct {
	Lag       time.Duration `json:"behind"`    // age of the oldest unfinished message
	Documents int64         `json:"documents"` // in the target; -1 if not counted
	Checked   int64         `json:"checked"`   // documents checked by the running verification
	// PendingVectors counts the documents whose vectors are missing or outdated.
	PendingVectors int64 `json:"pending_vectors,omitempty"`
	// Backfilled counts the messages of backfills that the process has applied.
	Backfilled int64 `json:"backfilled,omitempty"`
	// Bottleneck is set only while a message is unfinished.
	Bottleneck Bottleneck `json:"bottleneck,omitempty"`
	// Replica is nil without "loads: replica".
	Replica *ReplicaUse `json:"replica,omitempty"`
	// The leader paces the lookups of rows that keep changing by these: see dependency.StoreLoad.
	Unfinished   int64         `json:"unfinished,omitempty"` // seq of the oldest unfinished message
	DocumentCost time.Duration `json:"document_cost,omitempty"`

	// Done holds, for each partition that the process reads, the offset below which all messages
	// are applied.
	Done map[int32]int64 `json:"done"`

	Alias *AliasConflict `json:"alias,omitempty"`
}

// Event is something that happened to one of a store's generations. A store process reports it, and
// the leader records it in Raft. Events are idempotent.
type Event struct {
	Generation string `json:"fill"`

	Created  bool   `json:"created,omitempty"`  // the generation exists in the target
	Live     bool   `json:"served,omitempty"`   // applications see the generation
	Removed  bool   `json:"removed,omitempty"`  // the generation was deleted from the target
	Outdated string `json:"outdated,omitempty"` // why the generation must be replaced

	OutdatedKind ReindexKind `json:"outdated_kind,omitempty"`
	Presence     Presence    `json:"presence,omitempty"` // see Generation.Presence

	Mark  int64 `json:"mark,omitempty"`  // the target's data loss counter
	Sweep int64 `json:"sweep,omitempty"` // sequence number of a sweep that was read
	Swept int64 `json:"swept,omitempty"` // sequence number of a completed sweep

	Rejected     []Rejection `json:"refused,omitempty"`
	MoreRejected bool        `json:"more_refused,omitempty"` // more were rejected than Rejected lists
	Unlisted     int64       `json:"unlisted,omitempty"`     // how many more; a repeated event counts twice
	Accepted     []string    `json:"accepted,omitempty"`     // previously rejected IDs
	Retried      bool        `json:"retried,omitempty"`      // all rejected documents were retried

	Verified   *Verification         `json:"verified,omitempty"`
	Verifying  *VerificationProgress `json:"verifying,omitempty"`
	Supersedes int                   `json:"supersedes,omitempty"` // an ID: see Verification.Superseded

	AliasAdopted string `json:"alias_adopted,omitempty"` // clears this Generation.AdoptAlias

	Fields []string `json:"fields,omitempty"` // see Generation.Fields
	// Secrets sets Generation.Secrets, unless that is set.
	Secrets *Secrets `json:"secrets,omitempty"`
	// Widening is added to Generation.Widening.
	Widening *Widening `json:"fractions,omitempty"`
	// NextQuery is set if the old query has started to fail during a reindex, as after a column was
	// dropped. It holds the Definition.Hash of the generation being built. The live generation is
	// then updated with that generation's query until the reindex is complete.
	NextQuery string `json:"take_over,omitempty"`

	Trace *source.Trace `json:"trace,omitempty"` // the query's dependencies

	Regular        *string       `json:"regular,omitempty"`          // sets Passes.Regular
	RequestPass    string        `json:"request_pass,omitempty"`     // the change that needs a pass
	RequestPassFor PassKind      `json:"request_pass_for,omitempty"` // or else the kind of that pass
	Pass           *PassEvent    `json:"pass,omitempty"`
	Drift          *Drift        `json:"drift,omitempty"`
	LoadWork       time.Duration `json:"load_work,omitempty"` // with Live: see Generation.LoadWork

	Sample *SampleChange `json:"sample,omitempty"`
	Damage *Finding      `json:"damage,omitempty"`

	Tenants *TenantEvent `json:"tenants,omitempty"`

	Embedding *Embedding `json:"embedding,omitempty"` // new model fingerprints, and tokens used
}

// Answer is the leader's response to the status report that a store process sends periodically.
type Answer struct {
	Record Record    `json:"record"`
	Now    time.Time `json:"now"` // by the leader's clock, like all times in the record
	// Digest identifies Record, which is left empty if the report Has it.
	Digest string `json:"digest,omitempty"`
	// InCharge is set for the one process that runs the store's singleton tasks, such as
	// reconciliation. If two processes briefly run them, that only wastes work.
	InCharge bool `json:"in_charge"`
	// Processes is how many processes are running this store.
	Processes int `json:"processes,omitempty"`
	// Writes is Reports.Writes of those processes.
	Writes string `json:"writes,omitempty"`
	// PeerStalled and PeerReaches are set if another process reports that: see Reach.
	PeerStalled bool `json:"peer_stalled,omitempty"`
	PeerReaches bool `json:"peer_reaches,omitempty"`

	// Installation is the random id of this kafkasync installation. Stores write it into their
	// targets' metadata to show who owns the data.
	Installation string `json:"installation,omitempty"`
	// Ephemeral is set under 'run --ephemeral'.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// TakeOver is set if an operator has allowed this store to overwrite a target that belongs to
	// another store or another kafkasync installation.
	TakeOver bool `json:"take_over,omitempty"`

	// Position is the pipeline's checkpoint, which also identifies the primary database server that
	// the pipeline reads. After a failover, it tells the store which server to load documents from.
	Position source.Position `json:"position"`
	// Server tells that server from its disk clones: see source.Server. It is "" while
	// the pipeline is not streaming.
	Server string `json:"server,omitempty"`
	// ClockOffset is how far the database's clock is ahead of the leader's.
	ClockOffset time.Duration `json:"clock_offset,omitempty"`
	// Requests are for the process in charge, which confirms them in Report.Served.
	Requests LeaderRequests `json:"requests,omitempty"`
	// Throttled is set while scans must wait.
	Throttled bool `json:"throttled,omitempty"`
	// News is the revision number on which a process long-polls. The leader changes it whenever
	// Record changes, or it makes a request: see api.AllStoresLongPoll.
	News int64 `json:"news,omitempty"`
	// Seq is a message sequence number that the leader has reserved for the store process, if the
	// process asked for one by setting Report.Number. It is 0 while the pipeline is not streaming.
	// All messages published so far have lower numbers, and all changes committed later get higher
	// ones.
	Seq int64 `json:"seq,omitempty"`
}

// LongPollResponse is the leader's response to the long poll with which a 'kafkasync stores'
// process waits for changes to the state of its stores (api.AllStoresLongPoll).
type LongPollResponse struct {
	// News holds the new revision number (see Answer.News) of each store whose state has changed,
	// by store name. The value 0 means that the leader has no recent status report for that store
	// from the polling process.
	News      map[string]int64           `json:"news,omitempty"`
	Positions map[string]source.Position `json:"positions"`         // Answer.Position, by pipeline
	Servers   map[string]string          `json:"servers,omitempty"` // Answer.Server, by pipeline
}

// IsStoreIdle reports whether the store does nothing but apply new changes, so that its processes
// may report their status less often. A running background pass still counts as idle, because it
// can pause for hours.
func (a *Answer) IsStoreIdle() bool {
	r, gen := &a.Record, a.Record.Live
	if !r.IsSettled() || len(r.Retired) > 0 || r.Verification.IsRunning() || a.PeerStalled {
		return false
	}

	due := gen.Sweep != gen.Swept || gen.Outdated != "" || gen.Trace == nil || gen.RepairedStaleDocsRecently(a.Now)
	due = due || gen.Tenants.AwaitsCensus()
	return !due && (gen.Passes.Current == nil || gen.Passes.Current.IsRoutineDriftCheck())
}

// OmitKnownRecord sets Digest, and empties Record if the process has it. With thousands of tenants,
// sending and decoding the record would be most of a report's cost.
func (a *Answer) OmitKnownRecord(r *Report) {
	text, _ := json.Marshal(&a.Record) // it has been stored as JSON
	a.Digest = fmt.Sprintf("%.16x", sha256.Sum256(text))

	if a.Digest == r.Has {
		a.Record = Record{}
	}
}

// RestoreKnownRecord is the inverse of OmitKnownRecord. last is the answer that the report Has.
func (a *Answer) RestoreKnownRecord(last *Answer) {
	if a.Digest != "" && a.Digest == last.Digest {
		a.Record = last.Record
	}
}

// StateOf returns the state of a generation, or a zero value if a reindex has replaced it.
func (a *Answer) StateOf(generation string) *Generation {
	if gen := a.Record.Generation(generation); gen != nil {
		return gen
	}
	return &Generation{}
}

// The longest texts in a report.
const (
	MaxErrorBytes  = 2000
	MaxReasonBytes = 300 // of a text that is stored
)

// Truncate cuts text to at most maxLength bytes of valid UTF-8.
func Truncate(text string, maxLength int) string {
	if len(text) > maxLength {
		text = text[:maxLength-len("...")] + "..."
	}
	return strings.ToValidUTF8(text, "")
}

// FaultFor returns an error as a report carries it.
func FaultFor(err error) *kafkasync.Fault {
	f := kafkasync.Flatten(err)
	f.What = Truncate(f.What, MaxErrorBytes)
	f.Operation = Truncate(f.Operation, MaxErrorBytes)
	f.Cause = Truncate(f.Cause, MaxErrorBytes)
	return &f
}
