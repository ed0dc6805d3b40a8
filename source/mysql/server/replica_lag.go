package server

import (
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// lateArrivalLifetime is how long a late transaction counts. If no other follows, the replica
	// has probably caught up with an idle primary.
	lateArrivalLifetime = time.Minute
	// maxOrigins bounds the servers whose transactions a LagMeter remembers.
	maxOrigins = 256
)

// applierProgress is what one poll shows of a server's progress with the changes of other servers.
type applierProgress struct {
	serverID uint32
	reported time.Duration // the highest Seconds_Behind_Source

	// Where MariaDB hides Seconds_Behind_Source, activity changes with each applied transaction and
	// each heartbeat of the primary. Otherwise heartbeatPeriod is 0.
	activity        string
	heartbeatPeriod time.Duration

	queued uint64 // the write sets that a Galera member has yet to apply
}

// LagMeter estimates how far a server is behind the servers whose changes it applies.
//
// No single sign is enough. Seconds_Behind_Source needs a further privilege on MariaDB, omits the
// lag of the I/O thread and of an intermediate replica, and does not exist in a cluster. The
// transactions in the binlog show all of these, but only once they have arrived.
//
// All times are those of the server's clock. The zero LagMeter is ready, and safe for concurrent
// use.
type LagMeter struct {
	mu       sync.Mutex
	role     Role // of the last poll
	polledAt time.Time
	polled   time.Duration // the lag according to the polls

	activeAt time.Time // when applierProgress.activity last changed
	queue    galeraQueue
	arrivals map[uint32]arrival // by the server on which the transaction first ran
}

// arrival describes the last transaction from one server.
type arrival struct {
	at      time.Time
	transit time.Duration
	// lag is the shorter transit of the last two transactions. MariaDB dates a transaction by the
	// start of its last statement, so a single long UPDATE must not count.
	lag time.Duration
}

// ObservePoll records the server's role. stopped says that the server receives no changes, so that
// its lag grows with the time.
func (m *LagMeter) ObservePoll(r Role, stopped bool, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.polledAt.IsZero() {
		m.polledAt = now
	}
	if m.activeAt.IsZero() || r.progress.activity != m.role.progress.activity {
		m.activeAt = now
	}

	// An idle primary sends heartbeats. Without those, it sends changes that are not applied.
	period := r.progress.heartbeatPeriod
	isStuck := r.Applies && period > 0 && now.Sub(m.activeAt) > 2*period+wait.MaxStall

	switch {
	case stopped:
		m.polled += now.Sub(m.polledAt)
	case r.Galera.On:
		m.polled = m.queue.lag(r.Galera.Mark.Seqno, r.progress.queued, now)
	case isStuck:
		m.polled = now.Sub(m.activeAt)
	default:
		m.polled = r.progress.reported
	}

	m.role = r
	m.polledAt = now
}

// ObserveTransaction records when a transaction was committed on the server with the ID origin, and
// when on this server.
func (m *LagMeter) ObserveTransaction(origin uint32, original, arrived time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if !m.role.Applies || m.role.Galera.On || origin == m.role.progress.serverID {
		return
	}
	if m.arrivals == nil || len(m.arrivals) >= maxOrigins {
		m.arrivals = map[uint32]arrival{}
	}

	transit := arrived.Sub(original)
	m.arrivals[origin] = arrival{at: arrived, transit: transit, lag: min(transit, m.arrivals[origin].transit)}
}

// Lag returns the estimate. It is 0 for a primary, and for less than a second, which the servers'
// timestamps cannot show.
func (m *LagMeter) Lag(now time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()

	lag := max(m.polled, 0)
	for _, a := range m.arrivals {
		if m.role.Applies && now.Sub(a.at) < lateArrivalLifetime {
			lag = max(lag, a.lag)
		}
	}
	return lag.Truncate(time.Second)
}

// galeraQueue turns the length of a member's receive queue into a time. It notes where the queue
// ends, and waits for the member to get there.
type galeraQueue struct {
	appliedUntil time.Time // the member has applied all that it had received by then

	end     uint64 // a seqno
	notedAt time.Time
}

func (q *galeraQueue) lag(committed, queued uint64, now time.Time) time.Duration {
	switch {
	case queued == 0 || q.notedAt.IsZero():
		*q = galeraQueue{appliedUntil: now, end: committed + queued, notedAt: now}
	case committed >= q.end:
		*q = galeraQueue{appliedUntil: q.notedAt, end: committed + queued, notedAt: now}
	}
	return now.Sub(q.appliedUntil)
}
