// Package visibility waits until queries see transactions. A database sends a commit to readers of
// its WAL or binlog before other sessions see it: briefly before, or for as long as a synchronous
// standby takes to confirm it.
package visibility

import (
	"context"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// MinPollInterval is Await's first pause.
	MinPollInterval = time.Millisecond
	// MaxPollInterval bounds the pause, which doubles after each poll.
	MaxPollInterval = 200 * time.Millisecond
	// UnknownTimeout is how long Await waits for a transaction that is unknown to the server,
	// before it assumes that a failover lost the transaction. The wait is needed because the caller
	// may still be connected to the old primary.
	UnknownTimeout = 15 * time.Second
)

// State says why transactions are not visible yet. The zero State means that all of them are.
type State struct {
	Running bool      // a transaction is in the WAL or binlog, but not yet visible
	Unknown bool      // a transaction is unknown to the server
	Newest  time.Time // no unknown transaction was committed later
}

// Waiter waits for the transactions of one database. The zero value is ready for concurrent use.
type Waiter struct {
	mu         sync.Mutex
	lostBefore time.Time // when the last wait that timed out began
}

// Await calls check until the transactions are visible, or until it gives them up as lost.
//
// The server may not know a transaction, for one of two reasons. If the server is the old primary,
// check will soon reach the new one. If the server is the new primary, the transaction was lost in
// the failover and will never arrive. Only waiting tells these cases apart. Await waits once per
// failover. Afterwards, it treats an unknown transaction as lost if it is older than that wait.
func (w *Waiter) Await(ctx context.Context, check func(context.Context) (State, error)) error {
	began := time.Now()
	for pause := MinPollInterval; ; pause = min(2*pause, MaxPollInterval) {
		s, err := check(ctx)
		if err != nil || !s.Running && (!s.Unknown || w.giveUp(s.Newest, began)) {
			return err
		}
		if !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

func (w *Waiter) giveUp(committed, began time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	if committed.Before(w.lostBefore) {
		return true
	}
	if time.Since(began) < UnknownTimeout {
		return false
	}

	w.lostBefore = began
	return true
}
