// Package api defines the JSON types of the admin API, for servers and clients: the status of the
// cluster, and the operator's commands with their results. The JSON is a public contract: fields
// are only ever added.
package api

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source"
)

// Status is what GET /api/status answers and `status --json` prints. Its JSON is
// a public contract: a list is never null, and fields are only ever added.
type Status struct {
	Cluster   Cluster    `json:"cluster"`
	Pipelines []Pipeline `json:"pipelines"`
	Delays    []Delay    `json:"delays"`
	Gaps      []Gap      `json:"gaps"`
	Notices   []Notice   `json:"notices"`
	Backfills []Backfill `json:"backfills"`
	Consumers []Consumer `json:"consumers"`
	Repairs   []Repair   `json:"repairs"`
	Stores    []Store    `json:"stores"`
	// Conditions holds those of all parts but the stores. It is absent if there is none.
	Conditions []Condition `json:"conditions,omitempty"`
	// Problems says since when each problem has lasted. It is absent if there is none.
	Problems []Problem `json:"problems,omitempty"`
	// Unconfirmed is absent, except shortly after a leader change or a restart.
	Unconfirmed []UnconfirmedProblem `json:"unconfirmed_problems,omitempty"`
	// ConsumersKnown is false while Kafka has not answered the leader. The Consumers list is then
	// empty, even if consumer groups exist.
	ConsumersKnown bool `json:"consumers_known"`
	// ExpiredConsumers is absent if there is none.
	ExpiredConsumers []ExpiredConsumer `json:"expired_consumers,omitempty"`
	// UncheckedConsumers is absent if the leader has checked all consumer groups.
	UncheckedConsumers *UncheckedConsumers `json:"unchecked_consumers,omitempty"`
	// WithheldDeletes is absent if no deletes await an approval.
	WithheldDeletes []WithheldDeletes `json:"withheld_deletes,omitempty"`
}

// Cluster is the leader's view of the cluster. If there is no leader, it is the view of the
// responding node.
type Cluster struct {
	ID     string `json:"id"`
	Leader string `json:"leader"` // the leader's node id; "" while there is none
	Nodes  []Node `json:"nodes"`
}

// Troubled reports whether the cluster has no leader, or has a node that is unreachable, far behind
// or reports an error. Only then does the status show the cluster ID and Raft details.
func (c Cluster) Troubled() bool {
	const farBehind = 1000 // Raft entries; a healthy node lags by a few at most
	return c.Leader == "" || slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Error != "" || !n.Reachable || n.Lag >= farBehind })
}

// Node is a member of the cluster.
type Node struct {
	ID      string `json:"id"`
	Address string `json:"address"` // the HTTP address; "" if unknown
	Raft    string `json:"raft"`    // the Raft address; "" for a single node
	// Role is leader, follower, candidate, starting, stopped, learner (replicates the Raft log but
	// does not vote yet) or awaited (was added but has not joined yet).
	Role string `json:"role"`
	// committed Raft entries that the node has not applied; a lower bound if there is no leader
	Lag       uint64 `json:"behind"`
	Reachable bool   `json:"reachable"`
	// PendingConfig lists the changes to the node's config file that need a reload or a restart.
	PendingConfig []kafkasync.Fault `json:"pending_config,omitempty"`
	LastError
}

// Pipeline is the status of a pipeline, which publishes one database to Kafka.
type Pipeline struct {
	Name       string  `json:"name"`
	State      string  `json:"state"`  // streaming, starting, waiting or stopped
	Holder     string  `json:"holder"` // the node that holds the lease; "" if none
	Epoch      uint64  `json:"epoch"`  // how many times the lease has been granted
	Position   string  `json:"position"`
	LagBytes   int64   `json:"lag_bytes"`   // of WAL or binlog; -1 if unknown
	LagSeconds float64 `json:"lag_seconds"` // -1 while it is not known
	LastError

	// ReplicaLagSeconds is the part of LagSeconds by which the database is behind its own primary.
	ReplicaLagSeconds float64 `json:"replica_lag_seconds,omitempty"`
	// Slot is the replication slot that the pipeline has created or adopted; absent if none.
	Slot string `json:"slot,omitempty"`
	// PausedSince is when an operator paused the pipeline; absent if it is not paused. A paused
	// pipeline has the State "waiting", because existing clients do not know a "paused" state.
	PausedSince *time.Time `json:"paused_since,omitempty"`

	Tables []string `json:"tables"` // the captured tables
	// TableCounts has the number of tables for each pattern in Tables: see Status.Summarized.
	TableCounts map[string]int `json:"table_counts,omitempty"`
	// Topics maps each published table to its topic.
	//
	// TouchesOnly holds the tables with `publish: false`. It maps each of them to the tables whose
	// rows are republished when it changes. That list is empty if the table is captured only for a
	// store's query.
	Topics      map[string]string   `json:"topics,omitempty"`
	TouchesOnly map[string][]string `json:"touches_only,omitempty"`

	// Uncaptured lists tables whose changes may be missing although a rule captures them.
	Uncaptured []UncapturedTable `json:"uncovered"`
	// RefusedSchemas lists the tables that are still encoded with an old schema because the
	// registry rejects the new one; absent if there are none.
	RefusedSchemas []kafkasync.Fault `json:"refused_schemas,omitempty"`
	// Warnings lists problems of the database's servers or of the topics that do not stop the
	// pipeline, and Notes advice that may not apply. Both are absent if empty.
	Warnings []kafkasync.Fault `json:"warnings,omitempty"`
	Notes    []string          `json:"notes,omitempty"`

	// SlowedBy describes what slows down publishing, such as a Kafka quota; absent if nothing does.
	SlowedBy []string `json:"slowed_by,omitempty"`
	// MessagesPerSecond is the rate over the last 30 seconds; null if unknown.
	MessagesPerSecond *float64 `json:"messages_per_second"`
	// ChangesPerSecond is the rate of each table that has changed in about the last 30 seconds;
	// absent if unknown.
	ChangesPerSecond map[string]float64 `json:"changes_per_second,omitzero"`
	// CatchUpSeconds estimates the time until lag_bytes reaches 0, from the last 30 seconds; null
	// if the lag is not shrinking.
	CatchUpSeconds *float64 `json:"catch_up_seconds"`
	// Transaction is a large, partly published transaction; null if there is none.
	Transaction *Transaction `json:"transaction"`
	// Cascades is absent on Postgres, and with "cascades: off".
	Cascades *Cascades `json:"cascades,omitempty"`
	// Throttle is absent unless the pipeline's bulk work is throttled.
	Throttle *Throttle `json:"throttle,omitempty"`

	// Removed is set if the pipeline is no longer in the config file. The JSON lists removed
	// pipelines separately, so that clients can count the configured ones. For example, the
	// consumer library requires a pipeline name only if several are configured.
	Removed bool `json:"-"`
}

// LargeTransaction is the minimum number of changes for a transaction to appear in the status.
const LargeTransaction = 10_000

// Transaction is a large transaction that is being published.
type Transaction struct {
	Rows      uint64    `json:"rows"` // published so far
	Committed time.Time `json:"committed"`
}

// Shown returns the state for display. A paused pipeline is shown as "paused", although its State
// is "waiting".
func (p Pipeline) Shown() string {
	if p.PausedSince != nil && p.State == "waiting" {
		return "paused"
	}
	return p.State
}

// IsStalled reports whether an error, a pause or a stop keeps the pipeline from streaming.
func (p Pipeline) IsStalled() bool {
	return p.State == "waiting" || p.State == "stopped" || p.State == "starting" && p.Error != ""
}

// FaultOfItsStores returns the error that the pipeline's stores have while it is not streaming.
func (p Pipeline) FaultOfItsStores() *kafkasync.Fault {
	state := p.Shown()
	if state == "starting" && p.IsStalled() { // each retry passes through that state
		state = "waiting"
	}

	return new(kafkasync.Fault{
		What: "pipeline " + p.Name + " is " + state + ", so no changes reach the store",
	}).WithFix(cmp.Or(new(p.AsFault()).FixSteps(), step.Command("kafkasync check")))
}

// UncapturedTable is a table that is not captured, or only in part.
type UncapturedTable struct {
	Table string `json:"table"`
	Why   string `json:"why"` // the reason, with its fix or with the event that is waited for
	// Fault is the structured form of Why.
	Fault *kafkasync.Fault `json:"fault"`
	// RulesOnly is set if the stores that read the table still get all its changes.
	RulesOnly bool `json:"rules_only,omitempty"`
}

// NewUncapturedTable returns the status entry for a table that is not fully captured, with the
// error that says why.
func NewUncapturedTable(table string, why error) UncapturedTable {
	t := LastErrorOf(why)
	return UncapturedTable{table, t.Error, t.Fault, errors.As(why, new(source.RulesOnlyError))}
}

// Text returns the reason with its row data set apart.
func (u *UncapturedTable) Text() condition.Text {
	return LastError{Error: u.Why, Fault: u.Fault}.Text()
}

// Delay is the status of delay messages for one topic and delay. The delayer sends each
// message a second time after the delay.
type Delay struct {
	Topic   string `json:"topic"`
	DelayMS int64  `json:"delay_ms"`
	// Waiting is an upper bound on the messages whose delayed second delivery is still to come: the
	// topic's end offsets minus the committed offsets. It is -1 while unknown.
	Waiting     int64      `json:"waiting"`
	NextDue     *time.Time `json:"next_due"` // null if nothing waits
	LateSeconds float64    `json:"late_seconds"`
	LastError              // of the worker that resends these messages
	// Lost counts the messages that are known to have missed their delay message. It is the sum
	// over all responding nodes. A node's count starts at 0 when the node starts.
	Lost     int64 `json:"lost"`
	Deserted bool  `json:"deserted"` // no table is published to the topic any more
	// Acknowledged is how many of the Lost messages an operator has acknowledged.
	Acknowledged int64 `json:"acknowledged"`
}

// Gap is a range of changes known not to have been published.
type Gap struct {
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	From     string `json:"from"` // "": the table's beginning
	To       string `json:"to"`   // "": still open-ended
	Cause    string `json:"cause"`
	// Kind is omitted for ordinary missed changes.
	Kind    source.GapKind `json:"kind,omitempty"`
	Fix     string         `json:"fix"`
	Steps   step.List      `json:"steps,omitempty"` // see kafkasync.Fault.Steps
	Closing bool           `json:"closing"`         // a backfill will close it without operator action
	// Fault is the error of the waiting or failed backfill that should resend the missed rows; null
	// if there is no such backfill. If Fault is set, Fix holds the error's full text.
	Fault *kafkasync.Fault `json:"fault"`
	// Turn is set while a routine gap waits for its turn.
	Turn *Turn `json:"turn,omitempty"`
	// Count is the number of tables, if Table is a pattern: see Status.Summarized.
	Count int `json:"count,omitempty"`
}

// IsInitialSnapshot reports whether g is the entry for the rows that existed before the pipeline
// first started. These rows are recorded like missed changes, so that a backfill publishes them,
// but are not displayed as missed changes.
func (g *Gap) IsInitialSnapshot() bool { return g.Kind == source.GapInitial }

// ShouldListAsProblem reports whether the status should list the gap as a problem. That is the case
// if nothing will repair the gap automatically, with two exceptions. The initial snapshot is not a
// loss. A gap whose backfill has an error is omitted, because that error is listed separately.
func (g *Gap) ShouldListAsProblem() bool {
	return !g.Closing && !g.IsInitialSnapshot() && g.Fault == nil
}

// NeedsManualBackfill reports whether an operator should now start a backfill to repair these
// missed changes, with the command in g.Fix. That is the case if their end position is known, no
// backfill will repair them automatically, and no backfill has reported an error for them.
func (g *Gap) NeedsManualBackfill() bool { return g.To != "" && !g.Closing && g.Fault == nil }

// SuggestedRemedy returns the suggested remedy for the missed changes, for display.
func (g *Gap) SuggestedRemedy() step.List {
	if g.Fault != nil && g.Fault.Fix != "" {
		return g.Fault.FixSteps()
	}
	return g.Steps.For(g.Fix)
}

// Consumer is a consumer group of Kafka that reads topics of the pipelines.
type Consumer struct {
	Group   string          `json:"group"`
	Running bool            `json:"running"` // whether it has members
	Lag     int64           `json:"behind"`  // unprocessed messages in all topics
	Topics  []ConsumerTopic `json:"topics"`
	// IdleSeconds is how long the group has lagged in some partition without progress; 0 if it is
	// advancing or caught up in all of them.
	IdleSeconds float64 `json:"idle_seconds"`
	// IdleSince is when that began; absent while IdleSeconds is 0.
	IdleSince time.Time `json:"idle_since,omitzero"`
	// CatchUpSeconds estimates the time until the lag reaches 0; null if the lag is not shrinking.
	CatchUpSeconds *float64 `json:"catch_up_seconds"`

	// LagSeconds is how long ago the oldest unhandled change was published; null if unknown. Delay
	// messages, other groups' rebuilds and changes since the previous poll do not count.
	LagSeconds *float64 `json:"behind_seconds"`
	LagDenied  bool     `json:"behind_denied,omitempty"` // the nodes may not read a topic in which it lags

	Stalled     *StalledMessage `json:"stalled,omitempty"`      // absent while IdleSeconds is 0, or if unknown
	DeadLetters []DeadLetters   `json:"dead_letters,omitempty"` // absent unless it reports such a topic
	// Rebuild is the Backfill.Shown of the backfills that send it whole tables; absent without one.
	Rebuild string `json:"rebuild,omitempty"`
}

// MostLaggingConsumers returns the consumers to display, and the number omitted. If there are too
// many, it picks those with the largest lag.
func (s *Status) MostLaggingConsumers() (worst []Consumer, more int) {
	const maxListed = 30
	if len(s.Consumers) <= maxListed {
		return s.Consumers, 0
	}
	worst = slices.Clone(s.Consumers)
	slices.SortStableFunc(worst, func(a, b Consumer) int { return cmp.Compare(b.Lag, a.Lag) })
	return worst[:maxListed], len(worst) - maxListed
}

// ConsumerTopic is a consumer's lag in one topic.
type ConsumerTopic struct {
	Topic string `json:"topic"`
	Lag   int64  `json:"behind"`
	// IgnoresSweeps is set if the Go library reports that the consumer has a Sync without Stale.
	IgnoresSweeps bool `json:"ignores_sweeps,omitempty"`
	// RebuildRows is about how many rows a rebuild sends. It is absent unless the consumer lags, and
	// "consumer reset --rebuild" can replace those messages.
	RebuildRows *int64 `json:"rebuild_rows,omitempty"`
}

// plainStatus is Status without its JSON methods, which would otherwise call themselves.
type plainStatus Status

// statusJSON is the JSON layout of a Status.
type statusJSON struct {
	plainStatus

	Removed []Pipeline `json:"removed"`
}

// MarshalJSONTo writes nil lists as [], so that clients need not handle null as well.
func (s Status) MarshalJSONTo(enc *jsontext.Encoder) error {
	s.Cluster.Nodes = EmptyIfNil(s.Cluster.Nodes)
	s.Stores = ReplaceNilListsInStores(s.Stores)
	s.Delays = EmptyIfNil(s.Delays)
	s.Gaps = EmptyIfNil(s.Gaps)
	s.Notices = EmptyIfNil(s.Notices)
	s.Backfills = EmptyIfNil(s.Backfills)
	s.Consumers = EmptyIfNil(s.Consumers)
	s.Repairs = EmptyIfNil(s.Repairs)

	all := s.Pipelines
	removed := []Pipeline{}
	s.Pipelines = []Pipeline{}
	for _, p := range all {
		p.Tables = EmptyIfNil(p.Tables)
		p.Uncaptured = EmptyIfNil(p.Uncaptured)
		if p.Removed {
			removed = append(removed, p)
		} else {
			s.Pipelines = append(s.Pipelines, p)
		}
	}

	return jsonv2.MarshalEncode(enc, statusJSON{plainStatus(s), removed})
}

// UnmarshalJSON reads what MarshalJSONTo has written.
func (s *Status) UnmarshalJSON(text []byte) error {
	var read statusJSON
	if err := json.Unmarshal(text, &read); err != nil {
		return err
	}

	*s = Status(read.plainStatus)
	for _, p := range read.Removed {
		p.Removed = true
		s.Pipelines = append(s.Pipelines, p)
	}
	return nil
}

// EmptyIfNil replaces a nil slice with an empty one, so that JSON encodes it as [] and not null.
func EmptyIfNil[T any](l []T) []T {
	if l == nil {
		return []T{}
	}
	return l
}
