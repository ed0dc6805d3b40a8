package wait

import (
	"context"
	"sync"
)

// Mutex is a channel-based lock for code that holds it during a network request. A sync.Mutex would
// hang tests that use testing/synctest: the fake clock stands still while a goroutine waits for a
// sync.Mutex, so the lock holder's request could never time out. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock waits until the mutex is unlocked, and locks it.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock unlocks a locked mutex.
func (m *Mutex) Unlock() { <-m.held }

// Acquire takes a token from whichever semaphore has one first, and from tokens if both
// have one. Either may be nil.
func Acquire(ctx context.Context, tokens, others chan struct{}) (release func(), err error) {
	select {
	case tokens <- struct{}{}:
		return func() { <-tokens }, nil
	default:
	}

	select {
	case others <- struct{}{}:
		return func() { <-others }, nil
	case tokens <- struct{}{}:
		return func() { <-tokens }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
