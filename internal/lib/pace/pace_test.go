package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAccount_PausesForItsOwnDebt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		assertPause := func(what string, got, want time.Duration) {
			t.Helper()
			if got.Round(time.Millisecond) != want {
				t.Errorf("%s: got a pause of %s, want %s", what, got, want)
			}
		}

		b := NewBudget(0.1)
		small, large := b.NewAccount(), b.NewAccount()
		large.Charge(100 * time.Second)
		assertPause("without debt", small.Pause(0), 0)

		small.Charge(time.Second)
		assertPause("beside a large debt", small.Pause(0), 20*time.Second)
		assertPause("within the burst", small.Pause(time.Second), 0)

		<-time.After(110 * time.Second)
		assertPause("after the small debt is paid", large.Pause(0), 900*time.Second)

		large.Charge(-time.Hour)
		<-time.After(time.Hour)
		large.ChargeSince(time.Now().Add(-time.Second), time.Second)
		assertPause("after a refund and an idle hour", large.Pause(0), 9*time.Second)
	})
}

func TestSize_SeldomExceedsFixedLimitAndRecovers(t *testing.T) {
	s := NewSize(1000)
	run := func(limit int) (failures int) {
		for range 5000 {
			if n := s.Get(); n > limit {
				s.Shrink(n)
				failures++
			} else {
				s.Grow(n)
			}
		}
		return failures
	}

	if got := run(100); got > 15 || s.Get() < 50 {
		t.Errorf("got %d failures and size %d, want at most 15 and at least 50", got, s.Get())
	}

	run(1000)
	if s.Get() != 1000 {
		t.Errorf("got size %d without the limit, want 1000", s.Get())
	}
}
