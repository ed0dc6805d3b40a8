package documents

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// The pause between two questions of Await doubles from the first to the longest.
	firstPause, longestPause = time.Millisecond, 200 * time.Millisecond
	// lostAfter is how long Await waits for a transaction that the server has never had. It is several times as long as it takes until a
	// loader learns of a new checkpoint.
	lostAfter = 15 * time.Second
)

// Question asks a server about some commits. It may be asked again, also over a connection to another server.
type Question[C Conn] func(context.Context, C) (Answer, error)

// Answer says what keeps commits from being visible.
type Answer struct {
	Running bool            // one of them is in the log, and not committed yet
	Lacked  []source.Commit // the server has never had them
}

// Await implements source.Documents.
//
// A server lacks a transaction for one of two reasons. It is the old primary, and the checkpoint is about to lead to the new one. Or it
// is the new primary, and the transaction was lost with the old one, so that it never comes. Only waiting tells the two apart. Await does
// that once for each failover: afterwards, all that the server lacks from before that wait counts as lost.
func (l *Loader[C]) Await(ctx context.Context, commits []source.Commit) error {
	ask := l.db.Watch(commits)
	if ask == nil {
		return nil
	}
	began := time.Now()
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		var answer Answer
		err := l.Use(ctx, func(ctx context.Context, c C) (err error) {
			answer, err = ask(ctx, c)
			return err
		})
		if err != nil {
			return err
		}
		if !answer.Running && l.lost(answer.Lacked, began) {
			return nil
		}
		if !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

// lost reports whether all of these commits are given up by a wait that began at some time.
func (l *Loader[C]) lost(lacked []source.Commit, began time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.ContainsFunc(lacked, func(c source.Commit) bool { return !c.At.Before(l.lostBefore) }) {
		return true
	}
	if time.Since(began) < lostAfter {
		return false
	}
	l.lostBefore = began
	return true
}
