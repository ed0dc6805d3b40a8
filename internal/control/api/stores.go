package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// Store is the status of a configured or removed store.
type Store struct {
	Name      string `json:"name"`
	Pipeline  string `json:"pipeline"`
	Table     string `json:"table"`
	State     string `json:"state"`     // see StoreStarting
	Processes int    `json:"processes"` // number of processes that run the store
	Documents int64  `json:"documents"` // in the target; -1 while that is not known
	// Kind is the type of the target, as named in the config file. Target is the index name or key
	// prefix.
	//
	// Generation identifies the build of the index that applications read; each reindex makes a new
	// build. Its JSON name is "fill", the CLI's word for an initial load or reindex.
	Kind       string `json:"kind,omitempty"`
	Target     string `json:"target,omitempty"`
	Generation string `json:"fill,omitempty"`
	// WritesPerSecond is the rate of written and deleted documents in the last 30 seconds; absent
	// while it is not known.
	WritesPerSecond *float64 `json:"writes_per_second,omitempty"`
	// LagSeconds is the age of the oldest unapplied message; -1 if unknown.
	LagSeconds float64 `json:"behind_seconds"`
	// StaleSeconds is the age of the oldest commit that the documents may lack, wherever that
	// commit waits; -1 if unknown. StaleStage says where, and is "" if nothing waits. A healthy
	// store stays within StaleBoundSeconds, which work that is postponed on purpose raises.
	StaleSeconds      float64    `json:"stale_seconds"`
	StaleBoundSeconds float64    `json:"stale_bound_seconds"`
	StaleStage        StaleStage `json:"stale_stage"`
	// CatchUp is absent unless the store IsFarBehind.
	CatchUp *CatchUp `json:"catch_up,omitempty"`
	// Conditions lists all of the store's trouble. State, LastError and Warnings follow from it:
	// see SetConditions.
	Conditions condition.Set `json:"conditions,omitzero"`
	LastError
	// Updates says whether changes reach the live documents; absent if that is not known.
	Updates record.Updates `json:"updates,omitempty"`
	// Query built the live documents. It is absent for a store without one, and without a token.
	Query string `json:"query,omitempty"`
	// Loading is the initial load or reindex in progress; null if there is none.
	Loading *StoreLoadProgress `json:"filling"`
	// LoadedAt is when the live generation became complete; absent if unknown.
	LoadedAt time.Time `json:"loaded_at,omitzero"`
	// Rejected lists rejected documents, which are missing or stale in the target; MoreRejected is
	// set if the list is incomplete.
	Rejected     []record.Rejection `json:"refused"`
	MoreRejected bool               `json:"more_refused"`
	// Warnings describe the database changes that do not reach the documents.
	Warnings     []kafkasync.Fault    `json:"warnings"`
	Verification *record.Verification `json:"verification"` // the last one; null if there was none
	Removed      bool                 `json:"removed"`      // no longer in the config file
	// Drift describes the stale documents that background comparisons with the query have found in
	// the live index; absent if they found none.
	Drift *Drift `json:"drift,omitempty"`
	// Damage is absent unless spot checks miss documents in the live index.
	Damage *Damage `json:"damage,omitempty"`
	// DamagedAt is when spot checks last missed documents, even if those are restored by now.
	DamagedAt time.Time `json:"damaged_at,omitzero"`
	// SpotChecks is absent unless the store is loaded and running, and its target can be read.
	SpotChecks *SpotChecks `json:"spot_checks,omitempty"`
	// DroppedLogLines counts the log lines that the store's running processes have dropped.
	DroppedLogLines uint64 `json:"dropped_log_lines,omitempty"`
	// Embeddings is the status of the store's vector embeddings; absent if none are configured.
	Embeddings *Embeddings `json:"embeddings,omitempty"`
	// Reconciliation is the status of the full comparisons of the documents with the query. It is
	// absent if the live index needs no such comparison and has never completed one.
	Reconciliation *Reconciliation `json:"reconciliation,omitempty"`
	// Tables lists the tables that the store's query reads; during a reindex, those of the new
	// query. It is absent until the pipeline has begun to track their changes.
	Tables []StoreTable `json:"tables,omitempty"`
	// Tenants is absent unless the store has tenants.
	Tenants *StoreTenants `json:"tenants,omitempty"`

	PausedSince *time.Time        `json:"paused_since,omitempty"` // a paused store's State is "waiting"
	Throttle    *Throttle         `json:"throttle,omitempty"`     // absent unless the pipeline is throttled
	Cost        *StoreCost        `json:"cost,omitempty"`
	WaitingFor  record.Bottleneck `json:"waiting_for,omitempty"` // absent unless the store lags
	WriteOnly   bool              `json:"write_only,omitempty"`  // the target cannot be read back
	// Replica is absent without "loads: replica", and while no process runs the store.
	Replica *record.ReplicaUse `json:"replica,omitempty"`
	// UncheckedSeconds is the time since the last pass ended, or else since the fill began. It is
	// absent for a store without background passes.
	UncheckedSeconds *float64 `json:"unchecked_seconds,omitempty"`
}

// StoreTenants counts a store's tenants, and names those whose documents are not being updated.
type StoreTenants struct {
	Count      int      `json:"count"`
	Failing    []string `json:"failing"`    // the query fails for them
	Uncaptured []string `json:"uncaptured"` // the pipeline skips a table of theirs
}

// Embeddings is the status of a store's vectors. The counters start at 0 on a new leader.
type Embeddings struct {
	record.EmbedCounts
	Pending int64 `json:"pending"` // documents whose vector is missing or outdated
}

// StoreTable says how the changes of a table reach the documents of a store.
type StoreTable struct {
	Name   string          `json:"name"`
	Mode   string          `json:"mode"`   // TableTraced or TableReconciled
	Reason string          `json:"reason"` // why Mode is TableReconciled
	Advice []source.Advice `json:"advice"` // what would make it faster
	// DelaySeconds bounds the staleness: every change to the table that is more than this many
	// seconds old has reached the documents. Absent if unknown.
	DelaySeconds *float64 `json:"delay_seconds,omitempty"`
	// Updates counts the documents that the table's changes have sent to the store, since the
	// leader's process started.
	Updates  uint64        `json:"updates,omitempty"`
	Deferred *DeferredRows `json:"deferred,omitempty"`
}

// DeferredRows describes the changed rows of a table whose documents are updated later.
type DeferredRows struct {
	Rows         int     `json:"rows"`
	Column       string  `json:"column,omitempty"` // one that has changed; absent if unknown
	StaleSeconds float64 `json:"stale_seconds"`    // the age of the oldest change

	Large  bool `json:"large,omitempty"`  // some wait for the number of their documents, and not for repeat_share
	Unsent int  `json:"unsent,omitempty"` // the documents that large lookups have found, and not sent yet
}

// NameWithMaxLag returns the table's name for display, with the longest time that a change takes to
// reach the documents: "public.products (lag up to 0.2 s)".
func (t *StoreTable) NameWithMaxLag() string {
	if t.DelaySeconds == nil {
		return t.Name
	}

	// Do not say "no delay" here. No change is pending now, but the next change to this table will
	// have to wait for a pass.
	if *t.DelaySeconds == 0 && t.Mode == TableReconciled {
		return t.Name + " (changes wait for a reconciliation pass)"
	}
	if *t.DelaySeconds == 0 {
		return t.Name + " (no lag)"
	}
	return t.Name + " (lag up to " + human.Seconds(max(*t.DelaySeconds, 0.1)) + ")"
}

// The values of StoreTable.Mode: how a change to the table reaches the documents.
const (
	TableTraced     = "traced"     // only the affected documents are reloaded
	TableReconciled = "reconciled" // some or all changes need a full comparison with the query
)

// The states of a store.
const (
	StoreStarting = "starting" // no process has reported yet
	// an initial load or reindex is running; the previous index, if any, is kept up to date
	StoreLoading   = "filling"
	StoreFollowing = "following" // fully loaded, and applying changes
	StoreWaiting   = "waiting"   // blocked by the reported error
)

// StoreLoadProgress is the progress of an initial load or reindex.
type StoreLoadProgress struct {
	Why       string `json:"why"`       // the reason for the reindex; "" for the initial load
	Documents int64  `json:"documents"` // in the target; -1 while that is not known
	Total     int64  `json:"total"`     // estimated number of rows in the table; -1 if unknown

	Since time.Time `json:"since,omitzero"` // absent if unknown
	// Repair is set if the load is no reindex, but makes up for what the embedded broker has lost.
	Repair bool `json:"repair,omitempty"`
}

// ManageStore is an operator's command about a store.
type ManageStore struct {
	Store  string `json:"store"`
	Do     string `json:"do"`     // rebuild, verify, retry, adopt or drop
	Repair bool   `json:"repair"` // verify also repairs the differences
	DryRun bool   `json:"dry_run"`

	// Only limits adopt to some deletes. The leader sets it for a DecideDeletes.
	Only *WithheldDeletes `json:"-"`
}

// WaitForStore is the command that waits until all earlier database commits are searchable in a
// store.
type WaitForStore struct {
	Store          string  `json:"store"`
	TimeoutSeconds float64 `json:"timeout_seconds"` // 0: MaxWait
	// Strict makes the command wait for a pass even if it is slow. Strict also makes the command
	// fail if the store has rejected documents.
	Strict bool `json:"strict,omitempty"`
	// WaitedSeconds is the time since the client's first attempt. It lets a retry reuse a
	// reconciliation (a comparison of all documents with the query) that began after the first
	// attempt, instead of starting another.
	WaitedSeconds float64 `json:"waited_seconds,omitempty"`
	// SkipPass tells the leader not to wait for a pass. A running pass sends this request too, and
	// sets SkipPass so that it does not wait for itself. The field is not part of the public API.
	SkipPass bool `json:"skip_pass,omitempty"`
	// OnlyMessages ends the wait once Kafka has the messages of the commits, whatever else the store
	// lacks. A verification sets it, together with SkipPass. It is not part of the public API either.
	OnlyMessages bool `json:"only_messages,omitempty"`
}

// MaxWait is the longest timeout that a "store wait" request may ask for. It is shorter than the
// timeout of a command that one node forwards to another.
const MaxWait = 20 * time.Second

// Timeout returns TimeoutSeconds as a duration, or a Refusal if the request's times are out of
// range.
func (s WaitForStore) Timeout() (time.Duration, error) {
	if s.TimeoutSeconds < 0 || s.TimeoutSeconds > MaxWait.Seconds() {
		what := fmt.Sprintf("timeout_seconds is %g, but must be between 0 and %g", s.TimeoutSeconds, MaxWait.Seconds())
		return 0, Refuse(Invalid, what, "", "to wait longer, repeat the request")
	}
	if s.WaitedSeconds < 0 || s.WaitedSeconds > (365*24*time.Hour).Seconds() {
		what := fmt.Sprintf("waited_seconds cannot be %g", s.WaitedSeconds)
		return 0, Refuse(Invalid, what, "", "send the seconds since the first attempt, or leave the field out")
	}
	return cmp.Or(time.Duration(s.TimeoutSeconds*float64(time.Second)), MaxWait), nil
}

// TimeSinceFirstAttempt returns WaitedSeconds as a duration.
func (s WaitForStore) TimeSinceFirstAttempt() time.Duration {
	return time.Duration(s.WaitedSeconds * float64(time.Second))
}

// StoreHeartbeat is the heartbeat of a process that runs a store. It is sent like a command, but is
// not part of the public contract.
type StoreHeartbeat struct {
	Format int    `json:"format"` // the process's format.Number
	Store  string `json:"store"`
	// Report is a record.Report, which only the leader decodes.
	Report json.RawMessage `json:"report"`
}

// AllStoresLongPoll is a store process's long poll for new instructions from the leader, for all of
// its stores. It also serves as the process's heartbeat. News holds the last revision that the
// process has seen for each store. The leader responds when any revision changes, or after a
// second. The response is a record.LongPollResponse with the current revisions. This type is not
// part of the public API.
type AllStoresLongPoll struct {
	Format  int              `json:"format"` // the process's format.Number
	Process string           `json:"process"`
	News    map[string]int64 `json:"news"` // by store
}

// OtherFormat is the Refusal.Code for a store process whose format is not the node's.
const OtherFormat = 412

// MaxBenchmarkedStores is the largest number of stores with which kafkasync has been measured.
const MaxBenchmarkedStores = 200

// TooManyStoresWarning returns a warning if there are more than MaxBenchmarkedStores stores, and
// otherwise nil.
func TooManyStoresWarning(stores int) *kafkasync.Fault {
	if stores <= MaxBenchmarkedStores {
		return nil
	}
	return &kafkasync.Fault{
		What: fmt.Sprintf("there are %d stores, and kafkasync has been measured with at most %d", stores, MaxBenchmarkedStores),
		Risk: "starts, initial loads and changes may be slow",
		Fix:  "split the stores among several kafkasync installations, or merge stores that read the same table",
	}
}

// ReplaceNilListsInStores returns a copy of stores in which nil lists are empty, so that JSON does
// not encode them as null.
func ReplaceNilListsInStores(stores []Store) []Store {
	all := make([]Store, len(stores))
	for i, s := range stores {
		s.Rejected = EmptyIfNil(s.Rejected)
		s.Warnings = EmptyIfNil(s.Warnings)
		all[i] = s
	}
	return all
}

// DocumentsText returns the number of documents for display.
func (s *Store) DocumentsText() string {
	if s.Documents < 0 {
		return "not known"
	}
	return human.WithCommas(s.Documents)
}

// TargetText returns the target for display: "opensearch index products".
func (s *Store) TargetText() string {
	if strings.HasPrefix(s.Target, s.Kind) {
		return s.Target
	}
	return strings.TrimSpace(s.Kind + " " + s.Target)
}
