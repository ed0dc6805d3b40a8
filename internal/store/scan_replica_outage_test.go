package store

import (
	"strings"
	"testing"
	"time"
)

func TestReplica_LastingOutageDoesNotSuspendScans(t *testing.T) {
	forEachScan(t, func(t *testing.T, r *replicaFixture, waits bool, scan func()) {
		r.upAt = time.Now().Add(9 * 24 * time.Hour)
		r.setRows(0, 1, "new")
		if scan(); r.countDifferences() != 0 || r.replays != 0 {
			t.Errorf("got %d differences and %d uses of the replica, want a scan of the primary", r.countDifferences(), r.replays)
		}
		if got := r.warnings(); strings.Contains(got, "all passes read the primary") != waits {
			t.Errorf("got the warnings %q, want a lasting outage: %t", got, waits)
		}
	})
}
