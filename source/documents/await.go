package documents

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// AwaitVisible first polls after minPollInterval, and doubles the pause up to maxPollInterval.
	minPollInterval, maxPollInterval = time.Millisecond, 200 * time.Millisecond
	// unknownCommitTimeout is how long AwaitVisible waits for a transaction that is unknown to the
	// server, before it assumes that a failover lost the transaction. The wait is needed because
	// the Loader may still be connected to the old primary. The Loader switches servers at the
	// pipeline's next checkpoint, which takes a fraction of this time.
	unknownCommitTimeout = 15 * time.Second
)

// VisibilityCheck asks a server whether some commits are visible. It may be called repeatedly, and
// with connections to different servers.
type VisibilityCheck[C Conn] func(context.Context, C) (Visibility, error)

// Visibility says why commits are not visible yet. The zero Visibility means that all of them are.
type Visibility struct {
	Running bool            // a transaction is in the WAL or binlog, but not yet visible
	Lacked  []source.Commit // the commits that are unknown to the server
}

type guardKey struct{}

// Guard implements source.Guard.
func (l *Loader[C]) Guard(ctx context.Context, commits []source.Commit) (context.Context, bool) {
	return context.WithValue(ctx, guardKey{}, commits), l.db.Guards
}

// Guarded returns the commits that a statement under ctx must check.
func Guarded(ctx context.Context) []source.Commit {
	commits, _ := ctx.Value(guardKey{}).([]source.Commit)
	return commits
}

// AwaitVisible implements source.Documents.
//
// The server may not know a transaction, for one of two reasons. If the server is the old primary,
// the checkpoint will soon point to the new primary. If the server is the new primary, the
// transaction was lost in the failover and will never arrive. Only waiting tells these cases apart.
// AwaitVisible waits once per failover. Afterwards, it treats an unknown transaction as lost if the
// transaction is older than that wait.
func (l *Loader[C]) AwaitVisible(ctx context.Context, commits []source.Commit) error {
	ask := l.db.Watch(commits)
	if ask == nil {
		return nil
	}
	began, epoch := time.Now(), l.idle.Current(ctx)
	for pause := minPollInterval; ; pause = min(2*pause, maxPollInterval) {
		var answer Visibility
		err := l.WithConn(ctx, func(ctx context.Context, c C) (err error) {
			answer, err = ask(ctx, c)
			return err
		})
		if err != nil {
			return err
		}
		if !answer.Running && l.shouldGiveUpOnCommits(answer.Lacked, began) {
			return nil
		}
		if !answer.Running && time.Since(began) > time.Second {
			l.idle.End(epoch) // the address may lead to a disk clone, which no checkpoint reveals
		}
		if !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

// shouldGiveUpOnCommits reports whether to treat commits that the server does not know as lost in a
// failover. It returns true once the caller has waited for unknownCommitTimeout.
//
// One failover should cost only one such wait. So when a wait times out, its start time is saved.
// Later calls give up at once if all their missing commits are older than that time.
func (l *Loader[C]) shouldGiveUpOnCommits(missing []source.Commit, waitStart time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.ContainsFunc(missing, func(c source.Commit) bool { return !c.At.Before(l.lostBefore) }) {
		return true
	}
	if time.Since(waitStart) < unknownCommitTimeout {
		return false
	}
	l.lostBefore = waitStart
	return true
}
