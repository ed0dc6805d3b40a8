package wait

import "sync"

// Mutex is a lock that is held across a request. While a goroutine waits for a sync.Mutex, the
// simulated time of testing/synctest does not advance, so the holder's request could never time
// out. The zero value is unlocked.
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
