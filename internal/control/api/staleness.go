package api

import "github.com/kafkasync/kafkasync/internal/lib/human"

// StaleStage says where the oldest commit that a store's documents may lack is waiting.
type StaleStage string

// The stages in which a commit can wait.
const (
	StageLog       StaleStage = "log"       // the pipeline has not published it
	StageGap       StaleStage = "gap"       // the pipeline has missed it, and a backfill repairs that
	StageLookup    StaleStage = "lookup"    // its documents are not found yet
	StageDeferred  StaleStage = "deferred"  // it has changed a busy row
	StageKafka     StaleStage = "kafka"     // no store process has fetched its message
	StageBacklog   StaleStage = "backlog"   // a store process has fetched its message
	StageEmbedding StaleStage = "embedding" // its documents lack their vectors
	StagePass      StaleStage = "pass"      // only a pass applies it
	StageLoad      StaleStage = "load"      // only an initial load or a reindex applies it
	StageUpstream  StaleStage = "upstream"  // another store, whose target the query reads, lacks it
	StagePaused    StaleStage = "paused"    // the store is paused
	StageThrottle  StaleStage = "throttle"  // the pipeline's throttle holds its work
	StageProcess   StaleStage = "process"   // no process runs the store
)

// Text returns what the commit waits for, as in "waits for a pass". It is "" for no stage.
func (s StaleStage) Text() string {
	switch s {
	case StageLog:
		return "the pipeline"
	case StageGap:
		return "the repair of a gap"
	case StageLookup:
		return "a lookup"
	case StageDeferred:
		return "deferred rows"
	case StageKafka:
		return "messages from the broker"
	case StageBacklog:
		return "the store's queries and writes"
	case StageEmbedding:
		return "the embedding provider"
	case StagePass:
		return "a pass"
	case StageLoad:
		return "an initial load or reindex"
	case StageUpstream:
		return "another store"
	case StagePaused:
		return "the store to be resumed"
	case StageThrottle:
		return "the throttle to end"
	case StageProcess:
		return "a store process"
	}
	return string(s)
}

// Freshness is the verdict on a store's staleness.
type Freshness int

// The verdicts on a store's staleness, from best to worst.
const (
	InSync           Freshness = iota // the documents lack at most the commits of the last moments
	WithinBound                       // the store is behind, but healthy
	FreshnessUnknown                  // there is no evidence either way
	BeyondBound                       // the store is staler than it should ever be
)

const (
	// MaxInSyncSeconds is the highest staleness at which a store is in sync.
	MaxInSyncSeconds = 10
	// UsualStaleBoundSeconds is a store's bound while no work is postponed on purpose.
	UsualStaleBoundSeconds = 60
)

// Freshness compares the store's staleness with its bound.
func (s *Store) Freshness() Freshness {
	switch {
	case s.StaleSeconds < 0:
		return FreshnessUnknown
	case s.StaleSeconds > s.StaleBoundSeconds:
		return BeyondBound
	case s.StaleSeconds > MaxInSyncSeconds:
		return WithinBound
	}
	return InSync
}

// IsFarBehind reports whether the store is healthy only because postponed work has raised its
// bound.
func (s *Store) IsFarBehind() bool {
	return s.Freshness() == WithinBound && s.StaleSeconds > UsualStaleBoundSeconds
}

// CatchUp is the progress of the work that a store waits for. Each field is -1 if unknown.
type CatchUp struct {
	Done        int64   `json:"done"`  // documents
	Total       int64   `json:"total"` // an estimate
	SecondsLeft float64 `json:"seconds_left"`

	Unsent int64 `json:"unsent,omitempty"` // large lookups know only how many documents are left
}

// StaleText returns the staleness for display, with its stage unless the store is in sync:
// "46 s (pass)".
func (s *Store) StaleText() string {
	text := human.Seconds(s.StaleSeconds)
	if s.StaleStage == "" || s.Freshness() == InSync {
		return text
	}
	return text + " (" + string(s.StaleStage) + ")"
}

// StalenessClause says how stale a store is that is not in sync: "is 12 s behind, and waits for a
// pass (bound: 1.5 min)".
func (s *Store) StalenessClause() string {
	text := "is " + human.Seconds(s.StaleSeconds) + " behind"
	if s.StaleStage != "" {
		text += ", and waits for " + s.WaitsFor()
	}
	return text + " (bound: " + human.Seconds(s.StaleBoundSeconds) + ")"
}
