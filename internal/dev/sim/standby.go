package sim

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// standby is the synchronous standby of a Database.
type standby struct {
	exists atomic.Bool

	mu      sync.Mutex
	waiting []string // the places of the commits that it has not confirmed
}

// AddStandby switches synchronous replication on. The standby confirms each Commit at once.
func (d *Database) AddStandby() { d.standby.exists.Store(true) }

// CommitInvisibly logs a transaction that waits for the standby. The tables show it once confirm is
// called. Until then, no other transaction may change its rows, or commit during this call.
func (d *Database) CommitInvisibly(tx sourcetest.Tx) (confirm func()) {
	s := &d.standby
	s.exists.Store(true)

	s.mu.Lock()
	defer s.mu.Unlock()
	d.Memory.Commit(tx)
	place := d.LastPlace()
	s.waiting = append(s.waiting, place)

	return func() {
		d.CommitUnlogged(tx)

		s.mu.Lock()
		defer s.mu.Unlock()
		s.waiting = slices.DeleteFunc(s.waiting, func(p string) bool { return p == place })
	}
}

func (s *standby) awaitVisible(ctx context.Context, commits []source.Commit) error {
	isWaiting := func(c source.Commit) bool { return slices.Contains(s.waiting, c.Pos) }

	return wait.Until(ctx, func() (bool, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		return !slices.ContainsFunc(commits, isWaiting), nil
	})
}
