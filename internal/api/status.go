// Package api defines the JSON types of the admin API, for servers and clients: the status of the cluster, and the
// operator's commands with their results. The JSON is a public contract: fields are only ever added.
package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Status is what GET /api/status answers and `status --json` prints. Its JSON is
// a public contract: a list is never null, and fields are only ever added.
type Status struct {
	Cluster   Cluster    `json:"cluster"`
	Pipelines []Pipeline `json:"pipelines"`
	Delays    []Delay    `json:"delays"`
	Gaps      []Gap      `json:"gaps"`
	Backfills []Backfill `json:"backfills"`
	Consumers []Consumer `json:"consumers"`
	Repairs   []Repair   `json:"repairs"`
	Stores    []Store    `json:"stores"`
	// ConsumersKnown is false while Kafka has not answered the leader. Consumers is empty then, although there may be some.
	ConsumersKnown bool `json:"consumers_known"`
}

// Cluster is the cluster as its leader sees it; without a leader, as the answering node does.
type Cluster struct {
	ID     string `json:"id"`
	Leader string `json:"leader"` // the leader's node id; "" while there is none
	Nodes  []Node `json:"nodes"`
}

// Troubled reports whether something is wrong with the cluster itself. Only then its id and the entries of Raft are of use to a person.
func (c Cluster) Troubled() bool {
	const farBehind = 1000 // entries; a node that is well is a few behind at most
	return c.Leader == "" || slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Error != "" || !n.Reachable || n.Behind >= farBehind })
}

// Node is a member of the cluster.
type Node struct {
	ID      string `json:"id"`
	Address string `json:"address"` // of its HTTP; "" if that is not known
	Raft    string `json:"raft"`    // where the other nodes reach it; "" for a node alone
	// Role is leader, follower, candidate, starting or stopped; learner: receives everything and does not vote yet;
	// or awaited: was added and has not joined yet.
	Role      string `json:"role"`
	Behind    uint64 `json:"behind"` // entries of the Raft log that are committed and that it has not applied; without a leader, at least
	Reachable bool   `json:"reachable"`
	// PendingConfig lists the edits of its config file that wait for a reload or a restart.
	PendingConfig []kafkasync.Fault `json:"pending_config,omitempty"`
	LastError
}

// Pipeline is the publishing of one database to Kafka.
type Pipeline struct {
	Name       string  `json:"name"`
	State      string  `json:"state"`  // streaming, starting, waiting or stopped
	Holder     string  `json:"holder"` // the node that holds the lease; "" if none
	Epoch      uint64  `json:"epoch"`  // grants of the lease so far
	Position   string  `json:"position"`
	LagBytes   int64   `json:"lag_bytes"`   // of the database's log; -1 while it is not known
	LagSeconds float64 `json:"lag_seconds"` // -1 while it is not known
	LastError
	// PausedSince is when an operator has paused the pipeline; absent if it is not paused. The state is then waiting, so
	// that no program meets a state that it does not know.
	PausedSince *time.Time `json:"paused_since,omitempty"`
	Tables      []string   `json:"tables"` // that are covered
	// Topics has the topic of each covered table, unless its rule says publish: false. TouchesOnly has those tables, with the tables whose
	// rows their changes touch; with none if the table is captured only as a dependency of stores.
	Topics      map[string]string   `json:"topics,omitempty"`
	TouchesOnly map[string][]string `json:"touches_only,omitempty"`
	// Uncovered are tables that a rule captures, and whose changes may be missing all the same.
	Uncovered []Uncovered `json:"uncovered"`
	// RefusedSchemas says which tables are written in a former schema, because the registry refuses the new one; absent if none is.
	RefusedSchemas []kafkasync.Fault `json:"refused_schemas,omitempty"`
	// MessagesPerSecond is the speed of the last 30 seconds; null while it is not known.
	MessagesPerSecond *float64 `json:"messages_per_second"`
	// CatchUpSeconds is when lag_bytes will be gone if it goes on shrinking like in the last 30 seconds; null if it does not shrink.
	CatchUpSeconds *float64 `json:"catch_up_seconds"`
	// Transaction is a large one of which a part has been published; null if there is none.
	Transaction *Transaction `json:"transaction"`
	// Removed is set if the file does not name the pipeline any more. The JSON has these pipelines in a list of their own,
	// because programs count those of the file: the consumer library asks for a name if there are several.
	Removed bool `json:"-"`
}

// LargeTransaction is the number of changes from which on a transaction is shown.
const LargeTransaction = 10_000

// Transaction is a large transaction that is being published.
type Transaction struct {
	Rows      uint64    `json:"rows"` // published so far
	Committed time.Time `json:"committed"`
}

// Shown returns the state for a person: paused instead of waiting, if that is why.
func (p Pipeline) Shown() string {
	if p.PausedSince != nil && p.State == "waiting" {
		return "paused"
	}
	return p.State
}

// Uncovered is a table that is not covered, or only in part.
type Uncovered struct {
	Table string `json:"table"`
	Why   string `json:"why"` // the reason, with its fix or with the event that is waited for
	// Fault is Why as data; null from a node of an earlier release.
	Fault *kafkasync.Fault `json:"fault"`
}

// UncoveredOf returns a table with the reason.
func UncoveredOf(table string, why error) Uncovered {
	t := LastErrorOf(why)
	return Uncovered{table, t.Error, t.Fault}
}

// Delay is one delay of one topic.
type Delay struct {
	Topic       string     `json:"topic"`
	DelayMS     int64      `json:"delay_ms"`
	Waiting     int64      `json:"waiting"`  // an upper bound: the topic's end minus the committed offsets; -1 while it is not known
	NextDue     *time.Time `json:"next_due"` // null if nothing waits
	LateSeconds float64    `json:"late_seconds"`
	LastError              // of the delayer of this delay
	Lost        int64      `json:"lost"`     // delay messages known not to have been re-sent: the sum over the nodes that answer, each since its start
	Deserted    bool       `json:"deserted"` // no table is published to the topic any more
	// Acknowledged is the part of Lost that an operator has dealt with.
	Acknowledged int64 `json:"acknowledged"`
}

// Gap is a range of changes known not to have been published.
type Gap struct {
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	From     string `json:"from"` // "": the table's beginning
	To       string `json:"to"`   // "": it still lasts
	Cause    string `json:"cause"`
	Fix      string `json:"fix"`
	Closing  bool   `json:"closing"` // a backfill closes it, and nobody needs to do anything
	// Fault is why the backfill waits or has failed that is to close it; Fix is then the whole text. Null if there is no such backfill.
	Fault *kafkasync.Fault `json:"fault"`
}

// FirstFill reports whether the gap only stands for the rows from before the first start. No change is missing then, so people are told of no gap.
func (g *Gap) FirstFill() bool { return g.Cause == source.Existing }

// IsProblem reports whether the gap is among the problems of the verdict, so that no list repeats it. It is if nobody closes it. The rows from
// before a first start lack no changes, and a backfill with an error is a problem of its own.
func (g *Gap) IsProblem() bool { return !g.Closing && !g.FirstFill() && g.Fault == nil }

// Advice returns the fix for a person.
func (g *Gap) Advice() string {
	if g.Fault != nil && g.Fault.Fix != "" {
		return g.Fault.Fix
	}
	return g.Fix
}

// Consumer is a consumer group of Kafka that reads topics of the pipelines.
type Consumer struct {
	Group   string          `json:"group"`
	Running bool            `json:"running"` // whether it has members
	Behind  int64           `json:"behind"`  // messages in all topics that are left to do
	Topics  []ConsumerTopic `json:"topics"`
	// IdleSeconds is for how long it has been behind in a partition without any progress there; 0 if it moves in all or has nothing to do.
	IdleSeconds float64 `json:"idle_seconds"`
	// CatchUpSeconds is when it will have caught up if it goes on like this; null if it does not get closer.
	CatchUpSeconds *float64 `json:"catch_up_seconds"`
}

// WorstConsumers returns those that are listed, and how many more there are: all in their order, or of very many the ones
// with the most messages left.
func (s *Status) WorstConsumers() (worst []Consumer, more int) {
	const maxListed = 30
	if len(s.Consumers) <= maxListed {
		return s.Consumers, 0
	}
	worst = slices.Clone(s.Consumers)
	slices.SortStableFunc(worst, func(a, b Consumer) int { return cmp.Compare(b.Behind, a.Behind) })
	return worst[:maxListed], len(worst) - maxListed
}

// ConsumerTopic says how far a consumer is in one topic.
type ConsumerTopic struct {
	Topic  string `json:"topic"`
	Behind int64  `json:"behind"`
}

// plainStatus has no methods, so that encoding and decoding it do not call those of Status again.
type plainStatus Status

// statusJSON is a Status as its JSON has it.
type statusJSON struct {
	plainStatus

	Removed []Pipeline `json:"removed"`
}

// MarshalJSON writes nil lists as [], so that clients need not handle null as well.
func (s Status) MarshalJSON() ([]byte, error) {
	s.Cluster.Nodes, s.Stores = List(s.Cluster.Nodes), StoresJSON(s.Stores)
	s.Delays, s.Gaps, s.Backfills, s.Consumers, s.Repairs = List(s.Delays), List(s.Gaps), List(s.Backfills), List(s.Consumers), List(s.Repairs)
	all, removed := s.Pipelines, []Pipeline{}
	s.Pipelines = []Pipeline{}
	for _, p := range all {
		p.Tables, p.Uncovered = List(p.Tables), List(p.Uncovered)
		if p.Removed {
			removed = append(removed, p)
		} else {
			s.Pipelines = append(s.Pipelines, p)
		}
	}
	// The encoder that calls this method decides whether < and > are escaped.
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	err := enc.Encode(statusJSON{plainStatus(s), removed})
	return out.Bytes(), err
}

// UnmarshalJSON reads what MarshalJSON has written.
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

// List returns an empty list for nil, which JSON would encode as null.
func List[T any](l []T) []T {
	if l == nil {
		return []T{}
	}
	return l
}
