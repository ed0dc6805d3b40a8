// Package redial keeps connections on the server that their address leads to now. A connection in
// steady use never resolves its name again, so after a switchover it would stay on the old server.
//
// A pool replaces all its connections together (Epoch). A replication stream is too costly to
// replace, so new connections check its address instead (Watch).
package redial

import (
	"sync"
	"time"
)

// MaxAge is how long a pooled connection is reused.
const MaxAge = 30 * time.Second

// Epoch decides when a pool replaces its connections: a connection is reused only within the epoch
// in which it was opened. If each connection expired by itself, a pool would write to both servers
// after a switchover, and could miss that the new one lacks writes. The zero value is ready to use.
type Epoch struct {
	Ageless bool // MaxAge does not apply, because the pool checks its server in another way

	mu     sync.Mutex
	number uint64
	began  time.Time // zero if the epoch has ended
}

// Current returns the number of the epoch, which is never 0. It begins a new epoch after MaxAge,
// End or Reconnect.
func (e *Epoch) Current() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	if now := time.Now(); e.began.IsZero() || !e.Ageless && now.Sub(e.began) >= MaxAge {
		e.number++
		e.began = now
	}
	return e.number
}

// End ends an epoch in which a connection has broken or timed out. Its other connections are
// probably dead too, and each would cost another timeout.
func (e *Epoch) End(number uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if number == e.number {
		e.began = time.Time{}
	}
}

// Reconnect ends the current epoch, so that no open connection is used again.
func (e *Epoch) Reconnect() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.began = time.Time{}
}
