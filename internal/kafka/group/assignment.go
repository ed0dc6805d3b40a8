package group

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// AssignmentConfig holds the callbacks and settings that an Assignment's user (package consumer or
// delayer) provides. The callbacks run on the goroutine that owns the Assignment.
type AssignmentConfig[P any] struct {
	// Begin chooses the start offsets. `found` lists the partitions to read, and `all` lists every
	// partition of their topics. For each partition to read, Begin returns its start offset and the
	// caller's state for it (P).
	Begin func(ctx context.Context, found []*Partition, all []Partition) ([]rdkafka.Position, []P, error)
	// Open gives a partition its reader, which begins at the chosen start offset.
	Open func(p P, feed PartitionReader)
	// Done returns each partition's offset to commit, with metadata. A negative offset is not
	// committed.
	Done func(partitions []P) []rdkafka.Position
	// Stop tells a partition to start no new work. It reports whether the partition is still busy
	// with a handler call or with unacknowledged messages.
	Stop func(p P) (busy bool)
	// Resume undoes Stop for a partition that is not busy. It may be nil. See Drain.
	Resume func(p P)
	// Drop closes a partition's reader, before the partition is unassigned.
	Drop func(p P)
	// Divide is called after the set of assigned partitions has changed, so that the caller can
	// divide its memory among them.
	Divide func()

	Explain func(error) error // adds advice to a Kafka error
	Show    func(error)       // sets the status error; nil clears it

	Grace time.Duration // how long a revocation waits for a busy partition
	Every time.Duration // commit interval; bounds the work repeated after a crash
	// Surveys is how many periodic checks in a row must find a partition stalled before the member
	// rejoins its group. It must be high enough to give librdkafka time to resume fetching after a
	// leader change or a broker restart.
	Surveys int

	// StaticID returns the current member ID of a static member. It is nil for other members.
	StaticID func() string
	// RestoreExpired makes the member resume where it was if Kafka has expired the offsets.
	RestoreExpired bool
}

// RetryError marks an error of AssignmentConfig.Begin as retriable: the partitions wait and Begin
// is called again, as after a transient Kafka error.
type RetryError struct{ Err error }

func (e *RetryError) Error() string { return e.Err.Error() }

func (e *RetryError) Unwrap() error { return e.Err }

// Assignment manages a member's partitions: it starts those that the group assigns, commits their
// offsets, and releases those that the group revokes. A single goroutine owns it.
type Assignment[P any] struct {
	Partitions map[rdkafka.PartitionKey]P
	// Last holds the last known offset and metadata of each partition, including partitions of
	// other members. See restoreLostOffsets.
	Last map[rdkafka.PartitionKey]rdkafka.Position

	Joined     bool      // the group has accepted the member, and has not dropped or refused it since
	Lost       bool      // partitions were lost (session timeout), and none assigned since
	Committing bool      // a commit is in flight
	Confirmed  time.Time // when the last accepted commit was sent

	member Client
	work   AssignmentConfig[P]
	log    *slog.Logger

	pendingAssign *pendingAssign
	pendingRevoke *pendingRevoke[P]

	nextCommit      time.Time // when the next commit is due
	nothingToCommit bool      // nothing to commit, so polling need not wake at nextCommit
	sentAt          time.Time // when the last commit was sent
	commitAll       bool      // the next commit includes unchanged offsets

	sentAs       string // the member ID before the last asynchronous commit was sent
	fencedItself bool   // see HasFencedItself

	stalls map[rdkafka.PartitionKey]stall
}

// stall tracks for how many consecutive offset polls, and since when, a partition has been stuck.
type stall struct {
	offset int64 // where the partition is stuck
	polls  int
	since  time.Time
}

// pendingAssign holds assigned partitions that are not being read yet.
type pendingAssign struct {
	positions []rdkafka.Position
	retryAt   time.Time // when to retry finding the start offsets
	tries     int
}

// pendingRevoke holds partitions that are released once they are idle, or at the deadline.
type pendingRevoke[P any] struct {
	*Drain[P] // of the revoked partitions that are being read

	positions []rdkafka.Position
	lost      bool // another member may already own the partitions
}

// NewAssignment returns an empty assignment. lastOffsets holds the offsets known to this process's
// previous group member (Assignment.Last).
func NewAssignment[P any](
	member Client, work AssignmentConfig[P], lastOffsets map[rdkafka.PartitionKey]rdkafka.Position, log *slog.Logger,
) *Assignment[P] {
	return &Assignment[P]{
		Partitions: map[rdkafka.PartitionKey]P{},
		Last:       lastOffsets,
		member:     member,
		work:       work,
		log:        log,
		stalls:     map[rdkafka.PartitionKey]stall{},
	}
}

// PollGroup completes any pending revocation and assignment that it can, and then waits
// up to limit for the next group event. A Kafka error that does not end the membership is returned
// as nonFatal.
func (a *Assignment[P]) PollGroup(ctx context.Context, limit time.Duration) (nonFatal, err error) {
	if err := a.applyPendingRebalance(ctx); err != nil {
		return nil, err
	}

	if !a.nothingToCommit {
		limit = min(limit, max(0, time.Until(a.nextCommit)))
	}
	event, err := a.member.Poll(limit)
	if err != nil {
		return nil, fmt.Errorf("polling the consumer group: %w", a.work.Explain(err))
	}

	switch e := event.(type) {
	case rdkafka.Assigned:
		a.Joined = true
		a.Lost = false
		a.addPendingPartitions(e.Places)
	case rdkafka.Revoked:
		a.Joined = a.Joined && !e.Lost
		a.Lost = a.Lost || e.Lost
		a.pendingRevoke = a.beginRevoke(e.Places, e.Lost)
	case rdkafka.Committed:
		return nil, a.HandleCommitResult(e.Err)
	case error:
		a.Joined = a.Joined && !rdkafka.IsJoinRefused(e)
		return e, nil
	default:
		return nil, nil
	}

	return nil, a.applyPendingRebalance(ctx)
}

// IsRebalancing reports whether partitions are waiting to be started or released.
func (a *Assignment[P]) IsRebalancing() bool { return a.pendingAssign != nil || a.pendingRevoke != nil }

// addPendingPartitions queues newly assigned partitions to be started. It resets the backoff, so
// that the next attempt is immediate. Partitions that are already queued stay queued, because the
// group will not assign them a second time. For example, RestartPartitions may have queued a
// partition just before the rebalance.
func (a *Assignment[P]) addPendingPartitions(positions []rdkafka.Position) {
	var all []rdkafka.Position
	if a.pendingAssign != nil {
		all = withoutPartitions(a.pendingAssign.positions, positions)
	}
	a.pendingAssign = &pendingAssign{positions: append(all, positions...)}
}

// withoutPartitions returns the positions whose partitions are not in others.
func withoutPartitions(positions, others []rdkafka.Position) []rdkafka.Position {
	has := make(map[rdkafka.PartitionKey]bool, len(others))
	for _, o := range others {
		has[o.Key()] = true
	}
	return slicesx.WithoutFunc(positions, func(p rdkafka.Position) bool { return has[p.Key()] })
}

// beginRevoke prepares the revocation of some partitions. The others keep running.
func (a *Assignment[P]) beginRevoke(positions []rdkafka.Position, lost bool) *pendingRevoke[P] {
	g := &pendingRevoke[P]{Drain: a.NewDrain(nil), positions: positions, lost: lost}
	for _, at := range positions {
		if p, ok := a.Partitions[at.Key()]; ok {
			g.partitions = append(g.partitions, p)
		}
	}
	return g
}

// applyPendingRebalance releases revoked partitions and starts assigned ones, as soon as either is
// possible.
func (a *Assignment[P]) applyPendingRebalance(ctx context.Context) error {
	if g := a.pendingRevoke; g != nil {
		if g.Continue() && !g.lost {
			return nil
		}
		a.pendingRevoke = nil
		if err := a.releasePartitions(ctx, g); err != nil {
			return err
		}
	}

	if w := a.pendingAssign; w != nil && !time.Now().Before(w.retryAt) {
		return a.startPartitions(ctx, w)
	}
	return nil
}

// releasePartitions commits the partitions' offsets, unless the partitions are lost, and unassigns
// them.
func (a *Assignment[P]) releasePartitions(ctx context.Context, g *pendingRevoke[P]) error {
	if done := a.offsetsToCommit(g.partitions, true); !g.lost {
		a.commitNow(ctx, done)
	}

	for _, p := range g.partitions {
		a.work.Drop(p)
	}

	var unread []rdkafka.Position
	for _, at := range g.positions {
		if _, ok := a.Partitions[at.Key()]; !ok {
			unread = append(unread, at)
		}
		delete(a.Partitions, at.Key())
		delete(a.stalls, at.Key())
	}
	if len(unread) > 0 { // librdkafka can unassign only partitions that Assign was called for
		feeds, err := a.member.Assign(unread)
		if err != nil {
			return a.work.Explain(err)
		}
		for _, f := range feeds {
			f.Close()
		}
	}

	if a.pendingAssign != nil {
		a.pendingAssign.positions = withoutPartitions(a.pendingAssign.positions, g.positions)
		if len(a.pendingAssign.positions) == 0 {
			a.pendingAssign = nil
		}
	}

	if err := a.member.Unassign(g.positions); err != nil {
		return a.work.Explain(err)
	}
	a.work.Divide()
	return nil
}

// startPartitions starts reading partitions. Leaderless partitions stay pending. If the start
// offsets cannot be fetched, all partitions stay pending.
func (a *Assignment[P]) startPartitions(ctx context.Context, w *pendingAssign) error {
	positions, partitions, moved, err := a.chooseStartOffsets(ctx, w.positions)
	if err != nil && (rdkafka.IsTransient(err) || errors.As(err, new(*RetryError))) && ctx.Err() == nil {
		a.scheduleRetry(w, err)
		return nil
	}

	a.pendingAssign = nil
	if err != nil {
		return err
	}

	feeds, err := a.member.Assign(positions)
	if err != nil {
		return a.work.Explain(err)
	}
	for i, p := range partitions {
		a.Partitions[positions[i].Key()] = p
		a.work.Open(p, feeds[i])
	}
	a.work.Divide()

	w.positions = withoutPartitions(w.positions, positions)
	if len(w.positions) == 0 {
		a.work.Show(nil)
	} else {
		a.pendingAssign = w
		a.scheduleRetry(w, fmt.Errorf("partition %d of topic %s has no leader; waiting for a leader election",
			w.positions[0].Partition, w.positions[0].Topic))
	}

	// Some partitions start at an offset other than their committed one. Commit those start offsets
	// before processing any record, so that a later owner starts at the same offsets.
	a.commitNow(ctx, a.offsetsToCommit(moved, true))
	return nil
}

// scheduleRetry schedules the next attempt to find the start offsets, and shows the reason in the
// status.
func (a *Assignment[P]) scheduleRetry(w *pendingAssign, why error) {
	w.tries++
	w.retryAt = time.Now().Add(wait.Jitter(wait.Backoff(w.tries, 100*time.Millisecond, 5*time.Second)))
	a.work.Show(a.work.Explain(why))
}

// chooseStartOffsets chooses the start offset of each partition that has a leader. `moved` lists
// the partitions that do not start at their committed offset.
func (a *Assignment[P]) chooseStartOffsets(
	ctx context.Context, assigned []rdkafka.Position,
) (positions []rdkafka.Position, partitions, moved []P, err error) {
	if len(assigned) == 0 {
		return nil, nil, nil, nil
	}

	found, all, err := FetchPartitionOffsets(ctx, a.member, assigned)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("finding the start offsets: %w", a.work.Explain(err))
	}
	found = slices.DeleteFunc(found, func(f *Partition) bool { return f.Leaderless })
	a.restoreLostOffsets(ctx, found)

	positions, partitions, err = a.work.Begin(ctx, found, all)
	if err != nil {
		return nil, nil, nil, err
	}

	for i, f := range found {
		a.RememberCommittedOffset(f)
		if positions[i].Offset != f.Committed {
			moved = append(moved, partitions[i])
		}
	}
	return positions, partitions, moved, nil
}

// RestartPartitions unassigns and reassigns partitions whose offsets are no longer valid. They must
// be idle. It does nothing while a revocation is pending, because librdkafka would mistake this
// Unassign for the answer to the revocation.
func (a *Assignment[P]) RestartPartitions(ctx context.Context, positions []rdkafka.Position) error {
	if len(positions) == 0 || a.pendingRevoke != nil {
		return nil
	}
	if err := a.releasePartitions(ctx, a.beginRevoke(positions, false)); err != nil {
		return err
	}
	a.addPendingPartitions(positions)
	return nil
}

// Leave commits the offsets and releases all partitions.
func (a *Assignment[P]) Leave(ctx context.Context) {
	var positions []rdkafka.Position
	for at := range a.Partitions {
		positions = append(positions, at.At(0))
	}
	if len(positions) == 0 {
		return
	}

	if err := a.releasePartitions(ctx, a.beginRevoke(positions, false)); err != nil {
		a.log.InfoContext(ctx, "partitions could not be unassigned while leaving the consumer group", "err", err)
	}
}

// CheckPartitionNotStalled returns an error if a partition is stalled. After Kafka outages, single
// partitions have been seen to stall without an error while the others continued; a new client
// reads them again.
//
// at is the offset after the last record read. end must come from the previous poll of the end
// offsets, so that librdkafka has had time to fetch up to it. expectsFetching is false if the
// caller is not waiting for records, which resets the check.
func (a *Assignment[P]) CheckPartitionNotStalled(at rdkafka.Position, end int64, expectsFetching bool) error {
	if !expectsFetching || at.Offset >= end {
		delete(a.stalls, at.Key())
		return nil
	}

	s, known := a.stalls[at.Key()]
	if !known || s.offset != at.Offset {
		s = stall{offset: at.Offset, since: time.Now()}
	}
	s.polls++
	a.stalls[at.Key()] = s
	if s.polls < a.work.Surveys {
		return nil
	}

	if a.member.FetchedEndOffset(at.Topic, at.Partition) >= end { // the broker answers, but without records
		if s.polls == a.work.Surveys {
			a.log.Warn("a broker has returned no records for a partition; waiting longer, in case the broker is reading from tiered storage",
				"topic", at.Topic, "partition", at.Partition, "offset", at.Offset, "end", end)
		}
		a.member.AllowSlowTieredStorageReads()
		return nil
	}

	return fmt.Errorf("partition %d of topic %s is stalled at offset %d, although its end offset is %d: "+
		"the Kafka client has fetched no record for %s, so the consumer will rejoin its group",
		at.Partition, at.Topic, at.Offset, end, time.Since(s.since).Round(time.Second))
}
