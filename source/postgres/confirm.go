package postgres

import (
	"math"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// The wildcard in synchronous_standby_names matches every walsender, and Patroni sets it when its
// standby dies. The flush position that advances our slot would then also acknowledge commits. The
// setting can change at any time, so two rules always apply:
//
//   - A flush position is followed by a flush position of 0 (see sendFeedback). Postgres counts
//     such a client as asynchronous, and never waits for it.
//   - A position is flushed only once it is safe: no commit before it still waits for a standby.
//
// A position is safe if, after it was read, one of these was seen:
//
//   - The setting is empty.
//   - All transactions have ended that had an ID at the time. A commit keeps its ID while it waits.
//   - A commit of our own has reached the standbys (see awaitStandbys).

const (
	// wildcardFlushInterval is the time between two flush positions under the wildcard. For each,
	// the server may log that we are now a synchronous standby. Only a superuser can turn that off.
	wildcardFlushInterval = time.Minute
	// askStandbysAfter is how long an open transaction may hold the slot back.
	askStandbysAfter = 5 * time.Second
	// askStandbysAgainAfter applies if the standbys did not answer, because the server logs a
	// warning for each commit that stops waiting.
	askStandbysAgainAfter = time.Minute
	// observationLifetime is the greatest age of the last poll while the monitor is healthy.
	observationLifetime = walPollInterval + wait.MaxStall

	everything = pglogrepl.LSN(math.MaxUint64)
)

// confirmGate decides how much of the checkpoint the stream may report as flushed. The monitor
// tells it what the server shows.
type confirmGate struct {
	mu      sync.Mutex
	last    server.SyncState
	polling bool // the last poll succeeded, and the monitor is connected

	safe       pglogrepl.LSN
	awaited    server.SyncState // its checkpoint becomes safe once its transactions have ended
	askAt      time.Time        // when to stop waiting for them, and ask the standbys
	released   pglogrepl.LSN
	quietUntil time.Time // under the wildcard, nothing is released until then
}

// positions returns what the stream may report, given the pipeline's checkpoint.
//
// A server that shuts down waits for the write position. It ends the monitor's session first, so
// holding that position back until then lets the slot catch up, which pg_upgrade requires.
func (g *confirmGate) positions(checkpoint pglogrepl.LSN) (write, flush pglogrepl.LSN) {
	g.mu.Lock()
	defer g.mu.Unlock()

	flush = min(checkpoint, g.released)
	if g.polling {
		return flush, flush
	}
	return checkpoint, flush
}

// observe takes the result of a poll, and reports whether it has released a new position.
func (g *confirmGate) observe(s server.SyncState) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.last = s
	g.polling = true

	switch {
	case s.Standbys == "" || s.Xmin >= s.NextXID:
		g.safe = s.Checkpoint
		g.awaited = server.SyncState{}
		g.askAt = s.At.Add(askStandbysAfter)
	case s.Xmin >= g.awaited.NextXID:
		g.safe = max(g.safe, g.awaited.Checkpoint)
		g.awaited = s
		g.askAt = s.At.Add(askStandbysAfter)
	}
	return g.release(s.At)
}

// shouldAskStandbys reports whether a transaction has held the slot back for too long. It need not
// wait for a standby at all, and retains no WAL by itself if it writes only to unlogged tables.
func (g *confirmGate) shouldAskStandbys() bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	return g.safe < g.last.Checkpoint && !g.last.At.Before(g.askAt)
}

// observeStandbys takes the result of awaitStandbys, which must have begun after the last poll. It
// reports whether it has released a new position.
func (g *confirmGate) observeStandbys(answered bool, now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	if !answered {
		g.askAt = now.Add(askStandbysAgainAfter)
		return false
	}

	g.safe = g.last.Checkpoint
	g.askAt = now.Add(askStandbysAfter)
	return g.release(now)
}

func (g *confirmGate) release(now time.Time) bool {
	g.released = min(g.released, g.safe) // undoes a wrong guess that the server shuts down
	if g.released == g.safe {
		return false
	}

	if g.last.HasWildcard() {
		if now.Before(g.quietUntil) {
			return false
		}
		g.quietUntil = now.Add(wildcardFlushInterval)
	}

	g.released = g.safe
	return true
}

// state returns the last observation, and whether the monitor has been connected ever since.
func (g *confirmGate) state() (last server.SyncState, polling bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	return g.last, g.polling
}

// stopPolling is called whenever the monitor fails. Nothing more becomes safe, unless the server is
// shutting down: it has then told all sessions to end, so no commit is left to acknowledge. Under
// the wildcard, a session that has not yet noticed could still be released.
func (g *confirmGate) stopPolling(shuttingDown bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.polling = false

	switch {
	case !shuttingDown:
		g.released = min(g.released, g.safe)
	case g.last.HasWildcard():
		g.released = g.safe
	default:
		g.released = everything
	}
}

// close releases the stream's last position. The monitor has ended, so its last poll has to do for
// the checkpoints that followed.
func (g *confirmGate) close(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.released = max(g.released, g.safe)
	if g.polling && g.last.Standbys == "" && now.Sub(g.last.At) < observationLifetime {
		g.released = everything
	}
}
