package cascade

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Read views need GTIDs, row images with the old values of keys, and up to six connections. A
// pipeline must not take the last connections of a production server. So the server is probed
// periodically, with a higher threshold for starting than for continuing, which keeps the decision
// from flapping.

const (
	probeInterval = 5 * time.Second
	// Following begins only if its six connections leave four for backfills and the catalog, and it
	// ends before the last one is gone.
	freeToBegin, freeToContinue = 10, 2
	// crowdedPause is how long views stay closed after connections were scarce.
	crowdedPause = time.Minute
)

// hindrance is why no cascade can be followed.
type hindrance struct {
	why string
	err error
	fix faults.Fix
}

func (h *hindrance) fault() kafkasync.Fault {
	return *new(kafkasync.Fault{What: "cascades cannot be followed, because " + h.why, Err: h.err, SQL: h.fix.SQL}).WithFix(h.fix.Text)
}

// gate is the admission control for read views. It is safe for concurrent use.
type gate struct {
	insists bool // see Options
	server  server.Info

	mu       sync.Mutex
	hasLinks bool // there is something to follow
	probedAt time.Time
	closedBy *hindrance // what the last probe has found
	retryAt  time.Time  // no probe opens the gate before
}

func (g *gate) setHasLinks(has bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.hasLinks = has
}

func (g *gate) isOpen() bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	isAllowed := g.insists || g.hasPassedProbe()
	return g.server.GTID && isAllowed
}

func (g *gate) hasPassedProbe() bool { return !g.probedAt.IsZero() && g.closedBy == nil }

// hindrance returns why the gate is closed, or nil if it is open or nothing needs it.
func (g *gate) hindrance() *hindrance {
	g.mu.Lock()
	defer g.mu.Unlock()

	switch {
	case !g.hasLinks:
		return nil
	case !g.server.GTID:
		return &hindrance{why: "the server has no GTIDs", fix: faults.Fix{
			Text: "set enforce_gtid_consistency = ON, and step gtid_mode through OFF_PERMISSIVE and ON_PERMISSIVE to ON",
		}}
	}
	return g.closedBy
}

// observeError closes the gate if the server has refused a connection for one of its limits.
func (g *gate) observeError(err error) {
	if g.insists || !server.HasErrorCode(err, mysql.ER_CON_COUNT_ERROR, mysql.ER_TOO_MANY_USER_CONNECTIONS, mysql.ER_USER_LIMIT_REACHED) {
		return
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	g.closedBy = scarcity("the limit that the server's error names")
	g.closedBy.err = err
	g.retryAt = time.Now().Add(crowdedPause)
}

// probeIfDue asks the server while there is something to follow, and once in any case: the first
// foreign key then need not wait.
func (g *gate) probeIfDue(ctx context.Context, c *server.Session) {
	g.mu.Lock()
	isRepeatDue := g.hasLinks && time.Since(g.probedAt) >= probeInterval && time.Now().After(g.retryAt)
	isDue := g.probedAt.IsZero() || isRepeatDue
	g.mu.Unlock()
	if !isDue || g.insists || !g.server.GTID {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	g.decide(readCapacity(ctx, c))
}

func (g *gate) decide(found capacity, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	wasOpen := g.hasPassedProbe()
	g.probedAt = time.Now()

	switch {
	case time.Now().Before(g.retryAt), err != nil && wasOpen:
	case err != nil:
		g.closedBy = &hindrance{why: "the server's settings cannot be read", err: err, fix: faults.Fix{Text: faults.Check}}
	case wasOpen:
		if g.closedBy = found.hindrance(freeToContinue); found.free < freeToContinue {
			g.retryAt = time.Now().Add(crowdedPause)
		}
	default:
		g.closedBy = found.hindrance(freeToBegin)
	}
}

// capacity is what the server has to offer.
type capacity struct {
	rowImage string
	free     int    // connections that the user may still open
	limit    string // the setting that decides free
}

func (c capacity) hindrance(needed int) *hindrance {
	switch {
	case strings.EqualFold(c.rowImage, "MINIMAL"):
		return &hindrance{why: "binlog_row_image is MINIMAL", fix: faults.Fix{Text: step.Prose(server.AdviceToSetVariable("binlog_row_image = 'FULL'"))}}
	case c.free < needed:
		return scarcity(c.limit)
	}
	return nil
}

func scarcity(limit string) *hindrance {
	return &hindrance{
		why: "too few connections are free",
		fix: faults.Fix{Text: step.Prose(fmt.Sprintf("raise %s, so that %d connections are free", limit, freeToBegin))},
	}
}

func readCapacity(ctx context.Context, c *server.Session) (capacity, error) {
	const operation = "checking whether cascades can be followed"

	// The session's max_user_connections is the account's own limit, if it has one.
	settings, err := server.QueryRow[struct {
		RowImage       string
		Total, PerUser int
	}](ctx, c, operation, "SELECT @@global.binlog_row_image, @@max_connections, @@max_user_connections")
	if err != nil {
		return capacity{}, err
	}

	status, err := c.QueryGlobals(ctx, operation, "STATUS", "Threads_connected")
	if err != nil {
		return capacity{}, err
	}
	connected, err := strconv.Atoi(status["threads_connected"])
	if err != nil {
		return capacity{}, fmt.Errorf("%s: reading Threads_connected: %w", operation, err)
	}

	found := capacity{rowImage: settings.RowImage, free: settings.Total - connected, limit: "max_connections"}
	if settings.PerUser <= 0 {
		return found, nil
	}

	own, err := server.QueryRow[int](ctx, c, operation,
		"SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = SUBSTRING_INDEX(USER(), '@', 1)")
	if free := settings.PerUser - own; free < found.free {
		found.free, found.limit = free, "the user's MAX_USER_CONNECTIONS"
	}
	return found, err
}
