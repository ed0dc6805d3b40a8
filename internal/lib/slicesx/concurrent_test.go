package slicesx

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestMapConcurrently_OverlapsCallsAndKeepsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pauses := []time.Duration{3 * time.Second, time.Second, 2 * time.Second}
		began := time.Now()

		got := MapConcurrently(pauses, func(pause time.Duration) time.Duration {
			<-time.After(pause)
			return time.Since(began)
		})

		if !slices.Equal(got, pauses) {
			t.Errorf("got calls that ended after %v, want %v", got, pauses)
		}
	})
}
