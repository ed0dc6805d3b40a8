package group

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// HasNoPendingAssignOrCommit reports whether all assigned partitions are being read and no commit
// is pending.
func (a *Assignment[P]) HasNoPendingAssignOrCommit() bool {
	return a.pendingAssign == nil && !a.Committing && !a.commitAll
}

// Commit asynchronously commits the changed offsets, if the commit interval
// (AssignmentConfig.Every) has elapsed and no commit is in flight. With includeUnchanged, it
// commits all offsets.
func (a *Assignment[P]) Commit(includeUnchanged bool) error {
	now := time.Now()
	a.nothingToCommit = false
	if now.Before(a.nextCommit) {
		return nil
	}
	a.nextCommit = now.Add(a.work.Every)
	if a.Committing {
		return nil
	}

	positions := a.offsetsToCommit(slices.Collect(maps.Values(a.Partitions)), includeUnchanged || a.commitAll)
	a.commitAll = false
	if len(positions) == 0 {
		a.nothingToCommit = !a.IsRebalancing()
		return nil
	}

	a.Committing = true
	a.sentAt = now
	a.sentAs = a.staticMemberID()
	if err := a.member.Commit(positions, false); err != nil {
		return a.HandleCommitResult(err)
	}
	return nil
}

// ScheduleFullCommit makes the next commit include the unchanged offsets.
func (a *Assignment[P]) ScheduleFullCommit() { a.commitAll = true }

// CommitSoon schedules the next commit earlier than planned, but leaves at least minInterval
// between two commits. It does nothing while a commit is in flight.
func (a *Assignment[P]) CommitSoon(minInterval time.Duration) {
	if soon := a.sentAt.Add(minInterval); !a.Committing && soon.Before(a.nextCommit) {
		a.nextCommit = soon
	}
}

// offsetsToCommit returns the offsets to commit for partitions: all, or only those that have
// changed since the last call.
func (a *Assignment[P]) offsetsToCommit(partitions []P, all bool) []rdkafka.Position {
	return slices.DeleteFunc(a.work.Done(partitions), func(at rdkafka.Position) bool {
		if at.Offset < 0 || !all && a.Last[at.Key()] == at {
			return true
		}
		a.Last[at.Key()] = at
		return false
	})
}

// HandleCommitResult handles the result of a commit. It returns nil for errors that a later commit
// or a rebalance resolves.
func (a *Assignment[P]) HandleCommitResult(err error) error {
	a.Committing = false
	a.noteFencedCommit(err, a.sentAs)

	switch {
	case err == nil:
		a.Confirmed = a.sentAt
		if a.pendingAssign == nil { // otherwise keep the error that says why partitions wait
			a.work.Show(nil)
		}
		return nil
	// The group has rebalanced or is about to; a Revoked event will name the lost partitions.
	case rdkafka.IsFenced(err):
	case rdkafka.IsTransient(err):
		a.work.Show(a.work.Explain(err))
	default:
		return fmt.Errorf("committing offsets: %w", a.work.Explain(err))
	}

	a.commitAll = true
	return nil
}

// CommitNow commits a partition's offset synchronously.
func (a *Assignment[P]) CommitNow(ctx context.Context, p P) {
	a.commitNow(ctx, a.offsetsToCommit([]P{p}, true))
}

// commitNow commits offsets synchronously.
func (a *Assignment[P]) commitNow(ctx context.Context, positions []rdkafka.Position) {
	if len(positions) == 0 {
		return
	}

	sentAs := a.staticMemberID()
	if err := a.member.Commit(positions, true); err != nil {
		a.noteFencedCommit(err, sentAs)

		// The failure is harmless. If this member keeps the partitions, its next periodic commit
		// sends all offsets again. If not, the new owner repeats the work since the last successful
		// commit.
		a.log.InfoContext(ctx, "an offset commit failed, so some messages may be processed again", "err", err)
		a.commitAll = true
	}
}

// restoreLostOffsets restores, from this process's memory, the committed offsets that Kafka no
// longer has. Kafka deletes a group's offsets along with the topic, and expires them while no
// member reaches it. The partitions would look as if they had never been read.
//
// The metadata of each restored offset contains the topic's ID at that time. AssignmentConfig.Begin
// compares that ID and the offset with the partition, and so detects that messages were lost.
// Without IDs nothing is restored, because an old offset could be taken for one of a new topic.
func (a *Assignment[P]) restoreLostOffsets(ctx context.Context, assigned []*Partition) {
	var restored []rdkafka.Position
	for _, f := range assigned {
		last := a.Last[f.Key()]
		id := topicIDFromMetadata(last.Metadata)
		expired := a.work.RestoreExpired && id != "" && id == f.ID

		if f.Committed < 0 && (expired || TopicRecreated(id, f.ID)) {
			f.Committed = last.Offset
			f.Note = last.Metadata
			restored = append(restored, last)
		}
	}

	// Commit the restored offsets now, because they exist only in this process's memory (a.Last).
	// So even if this process exits, the partition's next owner detects that messages were lost.
	a.commitNow(ctx, restored)
}

// RememberCommittedOffset saves a partition's committed offset in memory, for restoreLostOffsets.
// This includes the partitions of other members, which may be assigned to this process later.
func (a *Assignment[P]) RememberCommittedOffset(f *Partition) {
	if f.Committed >= 0 {
		a.Last[f.Key()] = rdkafka.Position{Topic: f.Topic, Partition: f.Number, Offset: f.Committed, Metadata: f.Note}
	}
}
