package binlog

import (
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// maxSightings bounds CommitTimes while the stream lags.
const maxSightings = 1024

// CommitTimes estimates when MariaDB has committed a transaction.
//
// MariaDB's binlog has no commit times. A transaction bears the second in which its last statement
// began, on the server where it first ran. After an UPDATE of an hour, lag and staleness would thus
// jump by an hour. But a transaction is also younger than each poll that found the binlog without
// it, and the monitor polls every second.
type CommitTimes struct {
	mu        sync.Mutex
	ahead     []sighting // oldest first; the stream has not passed them
	notBefore time.Time  // of the last sighting that the stream has passed
}

// sighting says that the binlog had nothing beyond end at some time of the server's clock.
type sighting struct {
	at  time.Time
	end gtid.MariaPosition
}

// Record notes where the binlog ended, at or after a time of the server's clock.
func (c *CommitTimes) Record(at time.Time, end gtid.MariaPosition) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if n := len(c.ahead); n > 0 && c.ahead[n-1].end.Reached(end) {
		c.ahead = c.ahead[:n-1] // the server was idle
	}

	if len(c.ahead) >= maxSightings {
		keep := false
		c.ahead = slices.DeleteFunc(c.ahead, func(sighting) bool {
			keep = !keep
			return !keep
		})
	}
	c.ahead = append(c.ahead, sighting{at, end})
}

// Estimate returns the latest time that is known not to be after a transaction's commit. Call it in
// the order of the binlog.
func (c *CommitTimes) Estimate(id gtid.MariaID, logged time.Time) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()

	for len(c.ahead) > 0 {
		if newest, _ := c.ahead[0].end.Newest(id.Domain); newest.Sequence >= id.Sequence {
			break
		}
		c.notBefore = c.ahead[0].at
		c.ahead = c.ahead[1:]
	}

	return timex.Later(logged, c.notBefore)
}
