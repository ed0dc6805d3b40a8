// Package lockout spaces out the logins that a server has refused. Servers count such failures, and
// then lock the account, or block the client's address for every program that shares it.
//
// All connections of a process share one record of failures, which travels in the context. Until a
// login's pause has passed, each attempt gets the last error, and does not reach the server.
package lockout

import (
	"context"
	"maps"
	"sync"
	"time"
)

const (
	// firstPause grows by half with each failure. So a pause is about half as long as the failures
	// have lasted, and a year has fewer than 50 of them.
	firstPause = 2 * time.Second
	// MaxPause suits a refused password, which at worst locks our own account.
	MaxPause = 5 * time.Minute
	// forgetAfter is how long a failure is kept once its pause has passed.
	forgetAfter = time.Hour
)

// Login describes the attempts that a server refuses for the same reason.
type Login struct {
	Server string
	// Identity returns what is presented to the server, such as a user and the current password. A
	// new identity is tried at once.
	Identity func() string
	// IsRefusal reports whether the server counts an error. An outage must not slow down retries.
	IsRefusal func(error) bool
	MaxPause  time.Duration // 0: no limit
}

type (
	recordKey struct{}
	retryKey  struct{}
)

// WithRecord returns a context in which logins share a new record. Without one, as in a command
// that an operator runs once, every attempt reaches the server.
func WithRecord(ctx context.Context) context.Context {
	return context.WithValue(ctx, recordKey{}, &record{failures: map[key]*failure{}})
}

// Try calls attempt, unless the login's pause still lasts. It then returns the error of the last
// refusal, which callers share and must not modify.
func (l Login) Try(ctx context.Context, attempt func(context.Context) error) error {
	r, ok := ctx.Value(recordKey{}).(*record)
	if !ok {
		return attempt(ctx)
	}

	// An identity may have to be read from a file, so a healthy process does without.
	keyOf := sync.OnceValue(func() key { return key{l.Server, l.Identity()} })
	var retried *failure

	if r.hasFailures() {
		if ctx.Value(retryKey{}) == keyOf() { // a part of the retry, such as its AUTH command
			return attempt(ctx)
		}

		var err error
		if retried, err = r.admit(keyOf()); err != nil {
			return err
		}
		ctx = context.WithValue(ctx, retryKey{}, keyOf())
	}

	err := attempt(ctx)
	switch {
	case err != nil && l.IsRefusal(err):
		r.addRefusal(keyOf(), err, retried, l.MaxPause)
	case retried != nil:
		r.endRetry(keyOf(), retried, err == nil)
	}
	return err
}

type key struct{ server, identity string }

type failure struct {
	err     error
	pause   time.Duration
	retryAt time.Time
}

type record struct {
	mu       sync.Mutex
	failures map[key]*failure
}

func (r *record) hasFailures() bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	maps.DeleteFunc(r.failures, func(_ key, f *failure) bool { return time.Since(f.retryAt) > forgetAfter })
	return len(r.failures) > 0
}

// admit returns the last error during a pause. After the pause, it lets one caller retry, and
// returns the failure to that caller.
func (r *record) admit(k key) (retried *failure, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	f := r.failures[k]
	if f == nil {
		return nil, nil
	}
	if time.Now().Before(f.retryAt) {
		return nil, f.err
	}

	f.retryAt = time.Now().Add(f.pause)
	return f, nil
}

// addRefusal begins a pause. Only a retry lengthens it, so concurrent first attempts count once.
func (r *record) addRefusal(k key, err error, retried *failure, maxPause time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()

	f := r.failures[k]
	switch f {
	case nil:
		f = &failure{pause: firstPause}
		r.failures[k] = f
	case retried:
		f.pause += f.pause / 2
	}

	if maxPause > 0 {
		f.pause = min(f.pause, maxPause)
	}
	f.err = err
	f.retryAt = time.Now().Add(f.pause)
}

// endRetry notes a retry that the server has not refused. If it has failed for another reason, the
// next attempt takes its place.
func (r *record) endRetry(k key, retried *failure, succeeded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	retried.retryAt = time.Now()
	if succeeded {
		delete(r.failures, k)
	}
}
