package documents

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/visibility"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

const (
	// replayTimeout is how long a connection waits for its read replica to catch up. The connection
	// is then closed, so that a load balancer can choose another replica. Only the pauses between
	// polls count, so a stall of either server or of this process uses up none of it.
	replayTimeout = time.Second
	// minReplicaTimeout is how long a replica may take to respond, however little lag is allowed.
	minReplicaTimeout = 3*time.Second + wait.MaxStall
)

// Replica holds the database-specific functions for a read replica.
type Replica[C Conn] struct {
	// Connect also learns which server answers. A proxy may choose a server for each statement, so
	// from then on, Replayed and Statement.Run return OtherServerFault unless that one runs them.
	Connect func(ctx context.Context) (C, error)
	// Mark reads a mark. Its Sees is asked only about some of the given commits.
	Mark func(primary C, ctx context.Context, commits []source.Commit) (Mark, error)
	// Replayed returns the position up to which a replica's sessions see all commits. It also
	// reports whether the replica has reached the given position, which is that of a Mark.
	Replayed func(replica C, ctx context.Context, mark source.Position) (at source.Position, reached bool, err error)
	// Contains reports whether a replica's position is in the primary's history.
	Contains func(primary C, ctx context.Context, at source.Position) (bool, error)
	// DivergedFix is the advice to the operator for a replica whose position is not in the
	// primary's history.
	DivergedFix string
}

var (
	errBehind   = source.ErrReplicaBehind
	errDiverged = errors.New("the replica is not in the primary's history: the server was promoted, " +
		"has writes of its own, or replicates another primary")
)

// OtherServerFault returns the error for a statement that a proxy has sent to another server than
// the connection's first.
func OtherServerFault() error {
	return faults.NewRetryableFault(
		"the statements of one connection are answered by different servers, as behind Pgpool-II, ProxySQL or MaxScale",
		"point read_url at a replica itself, or at a load balancer that keeps each connection on one server")
}

// newReplicaLoader returns the pool of connections to the read replica.
func newReplicaLoader[C Conn](db Database[C]) *Loader[C] {
	l := New(Database[C]{
		Connect:  func(ctx context.Context, _ source.Position) (C, error) { return db.Replica.Connect(ctx) },
		Explain:  func(err error) error { return db.Replica.labelAsReplicaError(db.Explain(err)) },
		Selector: db.Selector,
	}, NoCheckpoint)
	l.isReplica = true
	return l
}

// labelAsReplicaError rewrites an error to say that it is about the read replica. Connection errors
// name `url`, the config key of the primary, so that key is replaced with `read_url`.
func (r *Replica[C]) labelAsReplicaError(err error) error {
	var behind source.ReplicaBehindError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &behind):
		return &kafkasync.Fault{What: "read_url", Err: behind, Fix: "check that replication is running, and reduce its lag"}
	case errors.Is(err, errDiverged):
		return &kafkasync.Fault{What: "read_url", Err: errDiverged, Fix: r.DivergedFix}
	}

	doing, fault := kafkasync.FaultOf(err)
	rename := strings.NewReplacer(".url", ".read_url")
	fault.What = "read_url: " + rename.Replace(doing+fault.What)
	fault.WithFix(fault.FixSteps().Map(rename.Replace))
	fault.Operation, fault.Cause = "", "" // the headline must name the replica
	return &fault
}

// replicated is a document reader that can also read from the configured read replica. It
// implements source.Replicated.
type replicated[C Conn] struct{ *documents[C] }

var _ source.Replicated = replicated[Conn]{}

// ReaderOnReplica implements source.Replicated.
func (r replicated[C]) ReaderOnReplica(ctx context.Context, timeout time.Duration) (source.Documents, error) {
	mark, err := r.readMark(ctx, nil)
	if err != nil {
		return nil, err
	}

	admit := func(ctx context.Context, replica C) error { return r.awaitReplicaCaughtUp(ctx, replica, mark.At) }
	if err := r.awaitAdmittedReplica(ctx, timeout, admit); err != nil {
		return nil, err
	}
	return r.readerOnReplica(func(ctx context.Context, k *pooledConn[C]) error { return admit(ctx, k.conn) }), nil
}

// readerOnReplica returns a reader that runs a check before each statement.
func (r replicated[C]) readerOnReplica(check connUse[C]) source.Documents {
	return &documents[C]{
		Loader:        r.replica,
		query:         r.query,
		maxBatch:      pace.NewSize(maxKeys),
		cost:          r.cost,
		plans:         r.plans,
		goodKey:       r.goodKey,
		checkCaughtUp: check,
	}
}

// awaitAdmittedReplica tries connections to the replica until admit accepts one, or refuses one
// after the timeout.
func (r replicated[C]) awaitAdmittedReplica(ctx context.Context, timeout time.Duration, admit func(context.Context, C) error) error {
	deadline := time.Now().Add(timeout)

	limited, cancel := withReplicaTimeout(ctx, max(timeout, minReplicaTimeout))
	defer cancel()
	limited = source.WithoutTimers(limited) // waiting for the replay is no load

	var refusal error // reported instead of the timeout, because it is more specific
	for {
		err := r.replica.WithConn(limited, func(ctx context.Context, replica C) error {
			err := admit(ctx, replica)
			if isReplicaBehindOrDiverged(err) {
				refusal = err
			}
			return err
		})

		switch {
		case isReplicaBehindOrDiverged(err) && time.Now().Before(deadline):
		case err != nil && refusal != nil:
			// A dial reports the deadline itself, possibly before limited ends.
			return r.replica.db.Explain(refusal)
		default:
			return err
		}
	}
}

func withReplicaTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("the replica has not responded within %s", limit))
}

// isReplicaBehindOrDiverged reports whether err says that the replica lags behind the primary or
// has diverged from it. Either state may be temporary, so the caller retries.
func isReplicaBehindOrDiverged(err error) bool {
	return errors.Is(err, errBehind) || errors.Is(err, errDiverged)
}

// awaitReplicaCaughtUp waits until the replica has replayed primaryPosition and has no transaction
// that the primary lacks. Even a healthy MySQL replica can briefly have such a transaction, because
// the primary sends it before committing it. After replayTimeout, the result is errBehind or
// errDiverged.
func (l *Loader[C]) awaitReplicaCaughtUp(ctx context.Context, replica C, primaryPosition source.Position) error {
	var paused time.Duration
	for pause := 10 * visibility.MinPollInterval; ; pause = min(2*pause, visibility.MaxPollInterval) {
		at, reached, err := l.db.Replica.Replayed(replica, ctx, primaryPosition)
		if err != nil {
			return err
		}

		last := paused >= replayTimeout
		if reached || last {
			switch contained, err := l.primaryContains(ctx, at); {
			case err != nil:
				return err
			case contained && reached:
				return nil
			case contained:
				return source.ReplicaBehindError{At: at}
			case last:
				return errDiverged
			}
		}

		step := min(pause, replayTimeout-paused)
		if !wait.For(ctx, step) {
			return context.Cause(ctx)
		}
		paused += step
	}
}

// primaryContains reports whether a position is in the history of the pipeline's present primary.
func (l *Loader[C]) primaryContains(ctx context.Context, at source.Position) (bool, error) {
	contained, err := Ask(ctx, l, func(ctx context.Context, primary C) (bool, error) {
		return l.db.Replica.Contains(primary, ctx, at)
	})
	if err != nil {
		return false, fmt.Errorf("comparing the replica's position with the primary: %w", err)
	}
	return contained, nil
}

// wrapWithReplicaCheck wraps a function so that it first checks that the read replica has
// caught up. Every statement needs this check, for two reasons. A new connection may lead to a
// different replica. And a replica may be promoted and stop following the primary, without closing
// its connections.
func (d *documents[C]) wrapWithReplicaCheck(do connUse[C]) connUse[C] {
	if d.checkCaughtUp == nil {
		return do
	}
	return func(ctx context.Context, k *pooledConn[C]) error {
		if err := d.checkCaughtUp(ctx, k); err != nil {
			return err
		}
		return do(ctx, k)
	}
}

// withPooledConn is like Loader.withPooledConn, but first checks that a read replica has caught up.
func (d *documents[C]) withPooledConn(ctx context.Context, do connUse[C]) error {
	return d.Loader.withPooledConn(ctx, d.wrapWithReplicaCheck(do))
}
