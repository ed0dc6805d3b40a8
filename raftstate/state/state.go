// Package state is the state that the nodes of a cluster replicate, and the commands that change
// it.
//
// It guarantees:
//   - the same commands lead to the same state on every node and in every release: nothing here
//     uses a clock, random numbers, the disk or the network;
//   - the encoding of an existing command or snapshot version is the same in every release, so data
//     written by earlier releases stays readable;
//   - a rejected command changes nothing, and a command under an older lease is always rejected;
//   - lists that were returned to callers are never changed in place.
//
// Package raftstate replicates the commands to all nodes.
package state

import (
	"errors"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// seqLimit bounds sequence numbers. Some JSON parsers lose precision above it.
const seqLimit = 1 << 53

var (
	// ErrFenced rejects a command from a lease that a newer lease has superseded, and a commit that
	// arrives after a later commit.
	ErrFenced = errors.New("the pipeline's lease was superseded by a newer lease")
	// ErrChanged rejects an UnregisterDelayedTopic command that is out of date: the
	// registered topics or the members' delay rules changed after the proposer had read them.
	ErrChanged = errors.New("the cluster's delay settings were changed concurrently")
	// ErrBackfillChanged rejects the update of a backfill that was changed or deleted since the
	// proposer read it.
	ErrBackfillChanged = errors.New("the backfill was changed or removed concurrently")
	// ErrNewer is returned for stored data of a newer format.
	ErrNewer = errors.New("the data was written by a newer version of kafkasync")
	// errRejected is returned for commands that would violate an invariant of the state.
	errRejected = errors.New("the Raft command was rejected")
)

// State is the replicated state. It depends on the applied commands alone.
type State struct {
	clusterID     string
	pipelines     map[string]PipelineState
	delayedTopics []kafkasync.Pair       // sorted by topic and delay
	rulesByMember map[string][]DelayRule // delay rules by member; never an empty list
	revision      uint64                 // counts changes to the two fields above
	lastBackfill  uint64                 // ID of the newest backfill of any pipeline

	buckets map[string]map[string]string // by name and key; never an empty map or value
}

// PipelineState is the state of one pipeline. Its zero value is a pipeline whose lease was never
// granted.
type PipelineState struct {
	Epoch  uint64 // how many times the lease was granted
	holder string

	N        uint64 // number of the last commit under Epoch
	Position source.Position
	Ceiling  int64
	Declared bool

	SourceState, MinutesAgo source.Position // see Commit; "" if not known

	Covered   []source.Coverage
	gaps      []source.Gap
	skipped   *skippedWALRange
	backfills []Backfill    // sorted by ID
	edits     *pendingEdits // to gaps and backfills; nil if there are none
}

// skippedWALRange is a part of the WAL or binlog that the pipeline will never read, for example
// because the server has deleted it. The end of the range is unknown until the pipeline has a new
// position. At that point, the range is recorded as a gap for each table.
type skippedWALRange struct {
	from  source.Position
	cause string
}

// New returns the state before the first command.
func New() State {
	return State{pipelines: map[string]PipelineState{}, rulesByMember: map[string][]DelayRule{}, buckets: map[string]map[string]string{}}
}

// Apply applies a command. If the command concerns a pipeline, Apply returns that pipeline's new
// state. After an error the state is unchanged.
func (s *State) Apply(c Command) (PipelineState, error) {
	switch c := c.(type) {
	case SetClusterID:
		if s.clusterID == "" {
			s.clusterID = c.ClusterID
		}
		return PipelineState{}, nil
	case GrantLease:
		return s.grantLease(c)
	case Commit:
		return s.applyCommit(c)
	case ReserveSequenceNumbers:
		return s.updatePipeline(c.Pipeline, c.Epoch, c.applyTo)
	case MarkDatabaseSetupStarted:
		return s.updatePipeline(c.Pipeline, c.Epoch, c.applyTo)
	case SetCapturedTables:
		return s.updateCapturedTables(c.Pipeline, c.Epoch, c.applyTo)
	case capturedTablesPatch:
		return s.updateCapturedTables(c.pipeline, c.epoch, c.applyTo)
	case SkipChanges:
		return s.updatePipeline(c.Pipeline, c.Epoch, c.applyTo)
	case DropPipeline:
		return s.updateCapturedTables(c.Pipeline, c.Epoch, c.applyTo)
	case RegisterDelayedTopic:
		return s.registerDelayedTopic(c)
	case SetDelayRules:
		return s.setDelayRules(c)
	case UnregisterDelayedTopic:
		return s.unregisterDelayedTopic(c)
	case SaveBackfill:
		return s.applySaveBackfill(c)
	case Put:
		return s.applyPut(c)
	case putPatch:
		return s.applyPutPatch(c)
	case UpdateTopicOffsets:
		return s.updateTopicOffsets(c)
	case SetRowCounts:
		return s.applySetRowCounts(c)
	case oldCapturedTablesPatch:
		return s.updateCapturedTables(c.pipeline, c.epoch, c.applyTo)
	case oldTopicsUpdate:
		return s.applyOldTopicsUpdate(c)
	case disguisedPut:
		s.applyDisguisedPut(c)
		return PipelineState{}, nil
	default:
		return PipelineState{}, fmt.Errorf("command type %d is unknown: %w", c.commandKind(), errRejected)
	}
}

// ClusterID returns the cluster's ID, or "" if none has been set.
func (s *State) ClusterID() string { return s.clusterID }

// DelayedTopics returns the topics with a delay, sorted by topic and delay. The
// caller must not modify the slice.
func (s *State) DelayedTopics() []kafkasync.Pair { return s.delayedTopics }

// DelayRules returns each member's delay rules. The caller must not modify the map, which
// Apply updates in place.
func (s *State) DelayRules() map[string][]DelayRule { return s.rulesByMember }

// DelayRevision returns a counter that every change of the delayed topics or delay
// rules increments.
func (s *State) DelayRevision() uint64 { return s.revision }

// PipelineState returns the state of a pipeline.
func (s *State) PipelineState(pipeline string) PipelineState { return s.pipelines[pipeline] }

func (s *State) grantLease(c GrantLease) (PipelineState, error) {
	r := s.pipelines[c.Pipeline]
	if c.Micros >= seqLimit {
		return r, fmt.Errorf("the clock of node %q is too far in the future (%d microseconds since 1970): %w", c.Holder, c.Micros, errRejected)
	}

	r.Epoch++
	r.holder = c.Holder
	r.N = 0
	// Start the new lease holder at r.Ceiling or higher, because the previous holder may have used
	// every sequence number below it. Also start no lower than the current time in microseconds, so
	// that the numbers keep increasing even if the Raft state is wiped.
	r.Ceiling = max(r.Ceiling, c.Micros, 1)

	s.pipelines[c.Pipeline] = r
	return r, nil
}

// updatePipeline applies a command of the holder of a pipeline's lease. change gets a copy of the
// pipeline's state, which is kept unless change fails.
func (s *State) updatePipeline(pipeline string, epoch uint64, change func(*PipelineState) error) (PipelineState, error) {
	r, err := s.pipelineIfEpochIsCurrent(pipeline, epoch)
	if err != nil {
		return r, err
	}
	if err := change(&r); err != nil {
		return r, err
	}
	s.pipelines[pipeline] = r
	return r, nil
}

func (c Commit) applyTo(r *PipelineState) error {
	if c.N <= r.N {
		return fmt.Errorf("commit %d arrived after commit %d of epoch %d: %w", c.N, r.N, r.Epoch, ErrFenced)
	}
	if c.Position == "" {
		return fmt.Errorf("the commit has no position: %w", errRejected)
	}

	r.N = c.N
	r.Position = c.Position
	r.SourceState = c.SourceState
	r.MinutesAgo = c.MinutesAgo
	r.recordGapsForSkippedChanges()
	return nil
}

func (n ReserveSequenceNumbers) applyTo(r *PipelineState) error {
	if n.Ceiling > seqLimit {
		return fmt.Errorf("the highest reserved sequence number, %d, is above 2^53: %w", n.Ceiling, errRejected)
	}
	r.Ceiling = max(r.Ceiling, n.Ceiling)
	return nil
}

func (MarkDatabaseSetupStarted) applyTo(r *PipelineState) error {
	r.Declared = true
	return nil
}

func (c SetCapturedTables) applyTo(r *PipelineState) error {
	r.mergeEdits()
	r.replaceCapturedTables(c.Covered)
	r.gaps = addGaps(r.gaps, c.Gaps...)
	return nil
}

func (c SkipChanges) applyTo(r *PipelineState) error {
	if r.skipped == nil { // otherwise extend the earlier skipped range, which has no end yet
		r.skipped = &skippedWALRange{from: r.Position, cause: c.Cause}
	}
	r.Declared = true
	r.Position = c.Position
	r.SourceState = ""
	r.MinutesAgo = ""
	if c.Position != "" {
		r.recordGapsForSkippedChanges()
	}
	return nil
}

func (DropPipeline) applyTo(r *PipelineState) error {
	*r = PipelineState{Epoch: r.Epoch, holder: r.holder, N: r.N, Ceiling: r.Ceiling}
	return nil
}

// pipelineIfEpochIsCurrent returns the pipeline's state, or ErrFenced if epoch is not the
// pipeline's current epoch.
func (s *State) pipelineIfEpochIsCurrent(pipeline string, epoch uint64) (PipelineState, error) {
	r, ok := s.pipelines[pipeline]
	if !ok || r.Epoch != epoch {
		return r, fmt.Errorf("the lease has epoch %d, but pipeline %q is at epoch %d: %w", epoch, pipeline, r.Epoch, ErrFenced)
	}
	return r, nil
}
