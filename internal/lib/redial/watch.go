package redial

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// Attempts is how many connections are opened to find one server behind an address that
	// alternates between several.
	Attempts = 8
	// checkInterval is how often Watch checks an address.
	checkInterval = MaxAge / 2
	// patience is how many checks in a row must miss the stream's server, if they find no primary
	// either. After a switchover, some DNS caches still return the old server for a while.
	patience = 3
	// maxRefusedInterval is the longest interval while the server refuses the login.
	maxRefusedInterval = 8 * checkInterval
)

// ErrOtherServer means that a connection has reached the wrong one of an address's servers.
var ErrOtherServer = errors.New("the connection reached a different server")

// OtherServer returns an error that has the text of err, and is also ErrOtherServer.
func OtherServer(err error) error { return otherServerError{err} }

type otherServerError struct{ error }

func (e otherServerError) Unwrap() error      { return e.error }
func (otherServerError) Is(target error) bool { return target == ErrOtherServer }

// Find calls connect again while it returns ErrOtherServer, up to Attempts times in all.
func Find[C any](connect func() (C, error)) (conn C, err error) {
	for range Attempts {
		if conn, err = connect(); !errors.Is(err, ErrOtherServer) {
			break
		}
	}
	return conn, err
}

// Server describes the server that a new connection has reached.
type Server struct {
	Same    bool // the stream reads this server
	Primary bool // it accepts writes, and is not known to be a former primary
}

// ErrMoved ends a stream whose address has moved. Reopening the stream checks the server's history.
var ErrMoved = errors.New("the database's address now leads to a different server")

// Watch checks the address of a replication stream with probe, which opens a new connection. It
// returns ErrMoved once the stream must be reopened, or nil when ctx ends. After each check, it
// passes to warn why the stream may be missing changes, or nil.
func Watch(ctx context.Context, probe func(context.Context) (Server, error), warn func(error)) error {
	defer warn(nil)

	var missed, split int
	var replica bool
	for interval := checkInterval; wait.For(ctx, interval); {
		seen, err := survey(ctx, probe, replica)
		replica = seen[Server{Same: true}]
		own := seen[Server{Same: true, Primary: true}]
		primary := seen[Server{Primary: true}]

		missed++
		if own || replica {
			missed = 0
		}

		split--
		if own && primary {
			split = patience // the next checks may reach only the stream's server by chance
		}

		// Repeated refusals can lock the account.
		interval = min(2*interval, maxRefusedInterval)
		if missed < patience || kafkasync.ClassOf(err) != kafkasync.Wait || kafkasync.Unreachable(err) {
			interval = checkInterval
		}

		switch {
		case ctx.Err() != nil:
		case primary && !own, missed >= patience && len(seen) > 0:
			return ErrMoved
		case missed >= patience:
			doing, cause := kafkasync.FaultOf(err)
			warn(&kafkasync.Fault{
				Class: kafkasync.Wait,
				Fix:   cause.Fix,
				Steps: cause.Steps,
				What:  "new connections fail, so the database's address may have moved to another server: " + doing + cause.Summary(),
			})
		case split > 0:
			warn(&kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  "the database's address alternates between servers that accept writes, and only one is read",
				Fix:   "make the old primary read-only, or use an address that leads to one server",
			})
		default:
			warn(nil)
		}
	}
	return nil
}

// survey returns the servers behind an address. It stops early at the stream's server, if that is
// still a primary, or was a replica at the last check too. Only the check that finds it demoted
// must search for its successor; later checks still find one that the address leads to in turn.
func survey(ctx context.Context, probe func(context.Context) (Server, error), replica bool) (seen map[Server]bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()

	seen = map[Server]bool{}
	for n := 0; n < Attempts && ctx.Err() == nil && !seen[Server{Same: true, Primary: true}] && (!replica || !seen[Server{Same: true}]); n++ {
		var server Server
		server, err = probe(ctx)
		switch {
		case err == nil:
			seen[server] = true
		case !errors.Is(err, ErrOtherServer): // repeating a failed login could lock the account
			return seen, err
		}
	}
	return seen, err
}
