package database

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// writers is the number of connections that share the transactions of Writes.
const writers = 8

// Writes is a number of transactions on a fixed schedule. A late transaction does not shift the
// rest of the schedule. The transactions are counted from 1.
type Writes struct {
	Count       int
	Rate        int // transactions a second
	SQL         func(tx int) string
	AfterCommit func(tx int) // may be nil
}

// Run returns when each transaction was acknowledged, in Unix nanoseconds and indexed by its
// number, and the total duration.
func (w Writes) Run(ctx context.Context, db Server) (committed []int64, took time.Duration, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var sessions [writers]Session
	for i := range sessions {
		if sessions[i], err = db.Connect(ctx, Name); err != nil {
			return nil, 0, fmt.Errorf("connecting a writer: %w", err)
		}
		defer sessions[i].Close(ctx) //nolint:errcheck // all statements have completed by then
	}

	committed = make([]int64, w.Count+1)
	var next atomic.Int64
	began := time.Now()

	write := func(s Session) error {
		for tx := int(next.Add(1)); tx <= w.Count; tx = int(next.Add(1)) {
			sql := w.SQL(tx)
			due := began.Add(time.Duration(tx) * time.Second / time.Duration(w.Rate))
			if err := wait.Sleep(ctx, time.Until(due)); err != nil {
				return err
			}

			if err := s.Exec(ctx, sql); err != nil {
				return err
			}
			committed[tx] = time.Now().UnixNano()

			if w.AfterCommit != nil {
				w.AfterCommit(tx)
			}
		}
		return nil
	}

	var all sync.WaitGroup
	for _, s := range sessions {
		all.Go(func() {
			if err := write(s); err != nil {
				cancel(err)
			}
		})
	}
	all.Wait()
	return committed, time.Since(began), context.Cause(ctx)
}
