package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	watchdogEvery = time.Second
	// probeAfter is how long the server may be silent on all connections before the watchdog tries
	// a new connection. A healthy server sends a replication message, or answers the monitor,
	// within half this time.
	probeAfter = 5 * time.Second
	// giveUpAfter is how long the server may be silent before the watchdog ends the stream,
	// provided that a new connection gets no answer either.
	giveUpAfter = 10 * time.Second
)

// watchdog ends the stream if the server becomes unreachable while the connections stay open, as
// when the network drops packets. Silence on the stream is not enough, because a walsender is also
// silent while it decodes a huge transaction. In that case the server still answers the monitor or
// a new connection, and the stream stays open.
type watchdog struct {
	conn    *pgx.ConnConfig
	server  net.Addr
	node    string
	silence func() time.Duration // since the server last sent something on any open connection
	abort   func(error)          // ends the stream
}

// run watches the server until ctx ends.
func (w *watchdog) run(ctx context.Context) {
	for wait.For(ctx, wait.ClockAlignedPause(watchdogEvery)) {
		if w.silence() < probeAfter {
			continue
		}

		err := server.Ping(ctx, w.conn)
		if silent := w.silence(); !server.Responded(err) && silent >= giveUpAfter && ctx.Err() == nil {
			w.abort(w.unreachableFault(silent, err))
			return
		}

		if server.IsLoginRefused(err) {
			wait.For(ctx, refusedLoginPause)
		}
	}
}

// unreachableFault returns the Fault for a server that has been silent for the given duration, and
// that the watchdog then failed to connect to. err is the error of that connection attempt.
func (w *watchdog) unreachableFault(silent time.Duration, err error) error {
	to := ""
	if w.node != "" {
		to = " to node " + w.node
	}

	if known, ok := errors.AsType[*kafkasync.Fault](err); ok {
		err = known.Err // drop its advice, which Fix below replaces
	}

	silence := fmt.Errorf("the server at %s does not respond%s: it has sent nothing for %s, and accepts no new connection",
		w.server, to, silent.Round(time.Second))
	if err != nil {
		silence = fmt.Errorf("%w: %w", silence, err)
	}
	return faults.NoResponseFault(kafkasync.Wait, "source.postgres.url", silence)
}

// isWalsenderDecoding reports whether the walsender with this PID is busy, rather than waiting for
// WAL or for us. This tells two causes of a silent stream apart. A walsender that is decoding a
// huge transaction is busy. A walsender whose connection is broken has exited, or is waiting for
// us.
func isWalsenderDecoding(ctx context.Context, to *pgx.ConnConfig, pid uint32) (bool, error) {
	return server.IsBackendBusy(ctx, to, pid, "coalesce(wait_event_type, '') NOT IN ('Activity', 'Client')")
}
