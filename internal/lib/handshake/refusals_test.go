package handshake

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestRefusals_BoundTheLogAndTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var refusals Refusals
		record := func(hosts, times int) (lines int) {
			for i := range hosts * times {
				if refusals.Record(Refusal{Who: fmt.Sprint("host", i%hosts), Reason: ErrWrongToken}) {
					lines++
				}
			}
			return lines
		}

		if got := record(3, 100); got != 3 {
			t.Errorf("got %d lines for three hosts, want 3", got)
		}

		<-time.After(logEvery)
		if got := refusals.Within(logEvery / 2); len(got) != 0 {
			t.Errorf("got %v, want no recent refusal", got)
		}
		if got := record(1000, 2); got != maxLogLines {
			t.Errorf("got %d lines for a thousand hosts, want %d", got, maxLogLines)
		}
		if got := len(refusals.Within(logEvery)); got != maxRefusals {
			t.Errorf("got %d entries, want %d", got, maxRefusals)
		}
	})
}
