package devtest

import (
	"testing"
	"time"
)

func TestALimitIsLongerOnlyOnAnOverloadedMachine(t *testing.T) {
	for loads, want := range map[string]time.Duration{"": 1, "0.31 9.00 9.00 1/80 7": 1, "3.90 0.10 0.10 4/80 7": 1, "6.20 1.00 1.00 7/80 7": 3, "45.00 1.00 1.00 50/80 7": 5} {
		if got := slowness(loads, 2); got != want {
			t.Errorf("%q: got %d, want %d", loads, got, want)
		}
	}
}
