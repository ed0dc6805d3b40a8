package group

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

type closable struct{ closed atomic.Bool }

func (c *closable) Close() { c.closed.Store(true) }

// useOnce returns the client that s provides for a request that ends with err.
func useOnce(s *sharedClientHolder[*closable], err error) (used *closable) {
	_ = s.withClient(func(c *closable) error {
		used = c
		return err
	}, func() (*closable, error) { return &closable{}, nil })
	synctest.Wait()
	return used
}

func TestPool_ReplacesClientOnlyAfterTransientError(t *testing.T) {
	timedOut := ck.NewError(ck.ErrTimedOut, "", false)
	for _, c := range []struct {
		name     string
		age      time.Duration
		err      error
		replaced bool
	}{
		{"success", minClientAge, nil, false},
		{"timeout", minClientAge, timedOut, true},
		{"deadline", minClientAge, context.DeadlineExceeded, true},
		{"new client", 0, timedOut, false},
		{"canceled caller", minClientAge, errors.Join(context.Canceled, timedOut), false},
		{"missing ACL", minClientAge, ck.NewError(ck.ErrGroupAuthorizationFailed, "", false), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s sharedClientHolder[*closable]
				first := useOnce(&s, nil)
				<-time.After(c.age)

				useOnce(&s, c.err)
				if replaced := useOnce(&s, nil) != first; replaced != c.replaced || first.closed.Load() != c.replaced {
					t.Errorf("got replaced %t and closed %t, want %t", replaced, first.closed.Load(), c.replaced)
				}
			})
		})
	}
}

func TestPool_ClosesClientOnlyWhenUnused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sharedClientHolder[*closable]
		first := useOnce(&s, nil)

		_ = s.withClient(func(*closable) error {
			<-time.After(2 * poolLinger)
			useOnce(&s, context.DeadlineExceeded)
			if first.closed.Load() {
				t.Error("got a closed client during a request, want it open")
			}
			return nil
		}, nil)

		second := useOnce(&s, nil)
		if !first.closed.Load() || second.closed.Load() {
			t.Error("got the replaced client open or the new client closed, want the opposite")
		}

		<-time.After(poolLinger)
		synctest.Wait()
		if !second.closed.Load() {
			t.Error("got an idle client open, want it closed")
		}
	})
}

func TestRequestLimiter_StuckRequestsDoNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, began := make(requestLimiter, maxRequests), time.Now()

		for range maxRequests + 1 {
			g.acquire(t.Context()) // never done
		}

		if got := time.Since(began); got != slowRequest {
			t.Errorf("got a wait of %s, want %s", got, slowRequest)
		}
	})
}
