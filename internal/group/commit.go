package group

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// IsIdle reports whether all assigned partitions are read, and all that is done is committed.
func (a *Assignment[P]) IsIdle() bool { return a.waiting == nil && !a.Committing && !a.all }

// Commit sends the offsets that have changed to the group, if Work.Every has passed and no other commit is under way. With all, it sends the
// others as well.
func (a *Assignment[P]) Commit(all bool) error {
	now := time.Now()
	if a.settled = false; now.Before(a.nextCommit) {
		return nil
	}
	a.nextCommit = now.Add(a.work.Every)
	if a.Committing {
		return nil
	}
	places := a.done(slices.Collect(maps.Values(a.Partitions)), all || a.all)
	if a.all = false; len(places) == 0 {
		a.settled = a.waiting == nil && a.leaving == nil
		return nil
	}
	a.Committing, a.sentAt = true, now
	if err := a.member.Commit(places, false); err != nil {
		return a.committed(err)
	}
	return nil
}

// CommitSoon has the next commit sent at once, but not before pause has passed since the last one was sent.
func (a *Assignment[P]) CommitSoon(pause time.Duration) {
	if soon := a.sentAt.Add(pause); !a.Committing && soon.Before(a.nextCommit) {
		a.nextCommit = soon
	}
}

// done returns the offsets to commit for partitions: all, or only those that have changed since the last call.
func (a *Assignment[P]) done(partitions []P, all bool) []rdkafka.Place {
	return slices.DeleteFunc(a.work.Done(partitions), func(at rdkafka.Place) bool {
		if at.Offset < 0 || !all && a.Last[at.Key()] == at {
			return true
		}
		a.Last[at.Key()] = at
		return false
	})
}

// committed handles the answer to a commit. After an error that a later commit or a rebalance mends, it returns nil.
func (a *Assignment[P]) committed(err error) error {
	a.Committing = false
	switch {
	case err == nil:
		a.Confirmed = a.sentAt
		if a.waiting == nil { // else the error says why partitions wait
			a.work.Show(nil)
		}
		return nil
	case rdkafka.IsFenced(err): // the group has gone on without this member, or is about to: a Revoked will say which partitions are lost
	case rdkafka.IsTransient(err):
		a.work.Show(a.work.Explain(err))
	default:
		return fmt.Errorf("committing offsets: %w", a.work.Explain(err))
	}
	a.all = true
	return nil
}

// CommitNow commits what is done of a partition, and waits for the answer.
func (a *Assignment[P]) CommitNow(ctx context.Context, p P) { a.commitNow(ctx, a.done([]P{p}, true)) }

// commitNow commits offsets, and waits for the answer.
func (a *Assignment[P]) commitNow(ctx context.Context, places []rdkafka.Place) {
	if len(places) == 0 {
		return
	}
	if err := a.member.Commit(places, true); err != nil {
		// The next owner of the partitions does again what was done since the last commit. If there is none, Commit tries again.
		a.log.InfoContext(ctx, "an offset commit failed, so some messages may be processed again", "err", err)
		a.all = true
	}
}

// recall handles a topic that was deleted and created again: the brokers have deleted the committed offsets with the topic. recall puts the
// last offset and note that this process knows in their place, so that Work.Begin finds that messages are gone.
func (a *Assignment[P]) recall(ctx context.Context, assigned []*Partition) {
	var recalled []rdkafka.Place
	for _, f := range assigned {
		if last := a.Last[f.Key()]; f.Committed < 0 && Recreated(idOf(last.Metadata), f.ID) {
			f.Committed, f.Note = last.Offset, last.Metadata
			recalled = append(recalled, last)
		}
	}
	a.commitNow(ctx, recalled) // this process may end before it goes on, and the next one must find it too
}

// Remember keeps what the group has committed for a partition that another member reads, for recall: the partition may come to this process
// when its topic is created again.
func (a *Assignment[P]) Remember(f *Partition) {
	if f.Committed >= 0 {
		a.Last[f.Key()] = rdkafka.Place{Topic: f.Topic, Partition: f.Number, Offset: f.Committed, Metadata: f.Note}
	}
}
