package documents

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/visibility"
	"github.com/kafkasync/kafkasync/source"
)

// VisibilityCheck asks a server whether some commits are visible. It may be called repeatedly, and
// with connections to different servers.
type VisibilityCheck[C Conn] func(context.Context, C) (Visibility, error)

// Visibility says why commits are not visible yet. The zero Visibility means that all of them are.
type Visibility struct {
	Running bool            // a transaction is in the WAL or binlog, but not yet visible
	Lacked  []source.Commit // the commits that are unknown to the server
}

// All reports whether all of the commits are visible.
func (v Visibility) All() bool { return !v.Running && len(v.Lacked) == 0 }

// Guards reports whether the database can check commits along with a statement: see source.Guard.
func (l *Loader[C]) Guards() bool { return l.db.Guards }

// Guarded implements source.Guard.
func (d *documents[C]) Guarded(commits []source.Commit) (source.Documents, bool) {
	guarded := *d
	guarded.guard = commits
	return &guarded, d.Guards()
}

// AwaitVisible implements source.Documents. After a failover, the Loader switches servers at the
// pipeline's next checkpoint, which takes a fraction of visibility.UnknownTimeout.
func (l *Loader[C]) AwaitVisible(ctx context.Context, commits []source.Commit) error {
	ask := l.db.Watch(commits)
	if ask == nil {
		return nil
	}

	began := time.Now()
	epoch := l.idle.Current()
	return l.commits.Await(ctx, func(ctx context.Context) (visibility.State, error) {
		answer, err := Ask(ctx, l, ask)
		s := visibility.State{Running: answer.Running, Unknown: len(answer.Lacked) > 0}
		if err != nil || s.Running || !s.Unknown {
			return s, err
		}
		if time.Since(began) > time.Second {
			l.idle.End(epoch) // the address may lead to a disk clone, which no checkpoint reveals
		}
		s.Newest = slices.MaxFunc(answer.Lacked, func(a, b source.Commit) int { return a.At.Compare(b.At) }).At
		return s, nil
	})
}
