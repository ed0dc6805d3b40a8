package documents

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/visibility"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// markInterval is the least time between two shared marks of a Loader.
const markInterval = 50 * time.Millisecond

// Mark is the position on the primary that a replica must reach to see every commit that was
// visible when the mark was read. A healthy replica reaches it even if nothing more is written.
type Mark struct {
	At source.Position
	// Sees reports whether the commits were visible. It may deny that in doubt.
	Sees func([]source.Commit) bool
}

// markRounds lets callers share the statement that reads a mark.
//
// A round is closed before its statement is sent, so nobody gets a mark from before their call.
// Suppose that a pass repairs a document from the primary, and a batch with a higher version then
// loads it from a replica that has only reached an older mark. The batch would undo the repair.
type markRounds struct {
	mu     sync.Mutex
	open   *markRound // nil while nobody waits
	sentAt time.Time  // of the last round
}

// markRound is one reading of a mark. The first caller to join it sends the statement.
type markRound struct {
	commits []source.Commit // of all callers

	done      chan struct{} // is closed once the fields below are set
	mark      Mark
	err       error
	abandoned bool // the sender's context has ended, which is no failure for the others
}

func (m *markRounds) join(commits []source.Commit) (_ *markRound, isSender bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.open == nil {
		m.open = &markRound{done: make(chan struct{}), abandoned: true}
		isSender = true
	}
	m.open.commits = append(m.open.commits, commits...)
	return m.open, isSender
}

func (m *markRounds) closeRound() {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.open = nil
	m.sentAt = time.Now()
}

func (m *markRounds) due() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sentAt.Add(markInterval)
}

// NextMarkTime implements source.Replicated.
func (r replicated[C]) NextMarkTime() time.Time { return r.marks.due() }

// ReaderAtNextMark implements source.Replicated.
func (r replicated[C]) ReaderAtNextMark(
	ctx context.Context, commits []source.Commit, timeout time.Duration,
) (source.Documents, error) {
	deadline := time.Now().Add(timeout)
	for {
		mark, err := r.nextMark(ctx, commits)
		if err != nil {
			return nil, err
		}
		if len(commits) > 0 && !mark.Sees(commits) {
			return nil, source.ErrNotVisible
		}

		switch err := r.awaitReplay(ctx, mark.At, deadline); {
		case err == nil:
			return r.readerOnReplica(r.newSharedCheck(mark.At)), nil
		case !errors.Is(err, errServerChanged) || time.Now().After(deadline):
			return nil, err
		}
	}
}

// nextMark returns a mark whose statement is sent after this call has begun.
func (l *Loader[C]) nextMark(ctx context.Context, commits []source.Commit) (Mark, error) {
	for {
		round, isSender := l.marks.join(commits)
		if isSender {
			l.sendRound(ctx, round)
		}

		select {
		case <-round.done:
		case <-ctx.Done():
		}

		if ctx.Err() != nil {
			return Mark{}, context.Cause(ctx)
		}
		if !round.abandoned {
			return round.mark, round.err
		}
	}
}

func (l *Loader[C]) sendRound(ctx context.Context, round *markRound) {
	defer close(round.done)

	wait.For(ctx, time.Until(l.marks.due()))
	l.marks.closeRound()
	if ctx.Err() != nil {
		return
	}

	round.mark, round.err = l.readMark(ctx, round.commits)
	round.abandoned = ctx.Err() != nil
}

func (l *Loader[C]) readMark(ctx context.Context, commits []source.Commit) (Mark, error) {
	mark, err := Ask(ctx, l, func(ctx context.Context, primary C) (Mark, error) {
		return l.db.Replica.Mark(primary, ctx, commits)
	})
	if err != nil {
		return mark, fmt.Errorf("reading the primary's position for read_url: %w", err)
	}
	return mark, nil
}

// awaitReplay waits until the replica has replayed a mark. It holds no connection between its
// polls, because all batches of a process may wait at once. It returns errServerChanged if the mark
// is from a former primary.
func (l *Loader[C]) awaitReplay(ctx context.Context, mark source.Position, deadline time.Time) error {
	ctx = source.WithoutTimers(ctx) // waiting for the replay is no load
	epoch := l.replica.idle.Current()

	var paused time.Duration
	for pause := 2 * visibility.MinPollInterval; ; pause = min(2*pause, visibility.MaxPollInterval) {
		at, reached, err := l.pollReplica(ctx, mark)
		if err != nil || reached {
			return err
		}

		if paused >= replayTimeout {
			if err := l.requireCommonHistory(ctx, mark, at); err != nil {
				return err
			}
			if !time.Now().Before(deadline) {
				return l.replica.db.Explain(source.ReplicaBehindError{At: at})
			}

			l.replica.idle.End(epoch) // a load balancer may have a replica that lags less
			epoch = l.replica.idle.Current()
			paused = 0
		}

		if !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}
		paused += pause
	}
}

func (l *Loader[C]) pollReplica(ctx context.Context, mark source.Position) (at source.Position, reached bool, _ error) {
	ctx, cancel := withReplicaTimeout(ctx, minReplicaTimeout)
	defer cancel()

	err := l.replica.WithConn(ctx, func(ctx context.Context, replica C) (err error) {
		at, reached, err = l.db.Replica.Replayed(replica, ctx, mark)
		return err
	})
	return at, reached, err
}

// requireCommonHistory fails if a replica at a position will never reach a mark.
func (l *Loader[C]) requireCommonHistory(ctx context.Context, mark, at source.Position) error {
	if contained, err := l.primaryContains(ctx, mark); err != nil {
		return err
	} else if !contained {
		return errServerChanged
	}

	if contained, err := l.primaryContains(ctx, at); err != nil || contained {
		return err
	}
	return l.replica.db.Explain(errDiverged)
}

// newSharedCheck returns the check that precedes each statement of a reader at a shared mark. It
// always asks the replica. It asks the primary once for each mark and connection, and again if
// that answer is older than markInterval.
func (l *Loader[C]) newSharedCheck(mark source.Position) connUse[C] {
	return func(ctx context.Context, k *pooledConn[C]) error {
		if k.admittedFor == mark && time.Since(k.admittedAt) < markInterval {
			if _, reached, err := l.db.Replica.Replayed(k.conn, ctx, mark); err != nil || reached {
				return err
			}
		}

		if err := l.awaitReplicaCaughtUp(ctx, k.conn, mark); err != nil {
			return err
		}
		k.admittedFor = mark
		k.admittedAt = time.Now()
		return nil
	}
}
