// Package resume decides on which server, and at which position, a stream continues after a
// checkpoint.
//
// A server must prove that its binlog continues the one that was read. It may instead be another
// server, lag behind, have lost transactions in a crash, or have purged its binlog.
package resume

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/dump"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Resumer decides where the streams of a pipeline resume, and remembers what one stream must know
// about the previous one.
type Resumer struct {
	CatchUp   CatchUpTimer
	ReadAhead source.ReadAhead[Published]

	dialer   *server.Dialer
	dumps    *dump.Dumper
	servers  *Chooser
	captured *capture.State
	log      *slog.Logger
	chosen   atomic.Pointer[chosenPosition] // see originOf
	lostAt   source.Position                // the last position for which recordGapsIfBinlogLost recorded a gap
}

// NewResumer returns a resumer that records missed changes in captured.
func NewResumer(d *server.Dialer, dumps *dump.Dumper, captured *capture.State, log *slog.Logger) *Resumer {
	return &Resumer{
		CatchUp:  CatchUpTimer{Limit: CatchUpTimeout},
		dialer:   d,
		dumps:    dumps,
		servers:  NewChooser(d, dumps),
		captured: captured,
		log:      log,
	}
}

// Start is where a stream resumes.
type Start struct {
	Session *server.Session
	Role    server.Role
	At      binlog.Position // may differ from the checkpoint after a failover
	Origin  *binlog.Origin  // of the checkpoint
}

// FindStart returns where reading resumes after a checkpoint, and first records the changes that
// this skips. The caller must close the session.
func (r *Resumer) FindStart(ctx context.Context, checkpoint binlog.Position, memory source.PipelineState) (_ *Start, err error) {
	checkpoint.Origin = r.originOf(checkpoint, memory)

	c, at, verdict := r.proveContinuity(ctx, checkpoint, memory)
	defer func() {
		if c != nil && err != nil {
			c.Close()
		}
	}()
	if err := verdict.Apply(ctx, memory, r.captured.Selector, checkpoint.Encode()); err != nil {
		return nil, r.recordGapsIfBinlogLost(ctx, err, memory, checkpoint)
	}

	role, err := c.QueryRole(ctx)
	if err != nil {
		return nil, err
	}
	if at, err = adaptToMember(ctx, c, role.Galera, at); err != nil {
		return nil, err
	}
	if role.IsReadOnlyNonLoggingReplica() {
		return nil, server.UnloggedChangesFault(c.Server.Host, role.DisabledLogVariable)
	}

	if err := r.detectBinlogTruncation(ctx, c, memory, at); err != nil {
		return nil, err
	}

	return &Start{c, role, at, checkpoint.Origin}, nil
}

// ForgetLoss is called once a stream is open. A later loss at the same position is a new one.
func (r *Resumer) ForgetLoss() { r.lostAt = "" }

// ConnectIfRetained connects to a server that still has the binlog after a position.
func (r *Resumer) ConnectIfRetained(ctx context.Context, at binlog.Position) (*server.Session, error) {
	if r.dialer.MariaDB { // MariaDB reveals a purge only to a dump request
		_, err := r.servers.ServerForSeek(ctx, at)
		if err := r.CatchUp.asRetryableIfCatchingUp(err); err != nil {
			return nil, err
		}
	}

	c, err := r.servers.Connect(ctx, at)
	return c, r.CatchUp.asRetryableIfCatchingUp(err)
}

// proveContinuity decides where a stream resumes. It returns a server and a position only with the
// answers Continuous and Forked. position.go examines one server, and failover.go
// chooses among several.
func (r *Resumer) proveContinuity(ctx context.Context, checkpoint binlog.Position, memory source.PipelineState) (*server.Session, binlog.Position, source.Verdict) {
	last, known := r.ReadAhead.Begin(memory)

	c, err := r.servers.Connect(ctx, checkpoint)
	err = r.CatchUp.asRetryableIfCatchingUp(err)
	behind, isBehind := errors.AsType[*BehindError](err)

	switch {
	case err == nil:
		if isRenamedOrigin(ctx, c, checkpoint) {
			checkpoint.Origin.Server = c.Server.UUID
		}

		lost, err := r.mayLackPublished(ctx, c, checkpoint, last, known)
		if err != nil {
			c.Close()
			return nil, binlog.Position{}, source.Verdict{Err: err}
		}
		if lost {
			return c, checkpoint, source.Verdict{Continuity: source.Forked}
		}

		read := checkpoint.Origin.Server
		return c, checkpoint, source.Verdict{Continuity: source.Continuous, Moved: read != (gtid.UUID{}) && read != c.Server.UUID}

	case source.IsLostLog(err): // RecoverFromLogLoss asks for the proof, after a grace period
		return nil, binlog.Position{}, source.Verdict{Continuity: source.Related, Err: err}

	case !r.captured.SkipUnreadable || kafkasync.ClassOf(err) != kafkasync.Stop:

	case isBehind && behind.fork.Kind != "":
		c, connectErr := r.servers.Connect(ctx, behind.fork)
		if connectErr != nil {
			return nil, binlog.Position{}, source.Verdict{Err: connectErr}
		}

		if getsNewTransactions(ctx, c) && r.servers.requireSharedHistory(ctx, c, memory.PositionMinutesAgo(), memory) == nil {
			r.log.WarnContext(ctx, "the server lacks transactions that were published before a failover; reading continues without them",
				"server", c.Server.Host, "lacks", behind.missing, "from", string(behind.fork.Encode()))
			return c, behind.fork, source.Verdict{Continuity: source.Forked}
		}
		c.Close()

	case isBehind && behind.hasReplicated, errors.Is(err, errOtherNumbering):
		// Waiting would prove no more, so the error names the position, and gets no grace period.
		end, proofErr := r.endOfRelatedServer(ctx, memory)
		if proofErr == nil {
			return nil, binlog.Position{}, source.Verdict{Continuity: source.Related, Err: &source.LostError{Err: err, After: end}}
		}
		if kafkasync.ClassOf(proofErr) != kafkasync.Stop {
			err = proofErr
		}
	}

	return nil, binlog.Position{}, source.Verdict{Err: err}
}

// getsNewTransactions reports whether the server is a primary or a running replica. Any other is no
// successor, but a stopped replica or the primary before a switchover, whose rows stay stale. If a
// running replica gets skipped transactions after all, they are read again.
func getsNewTransactions(ctx context.Context, c *server.Session) bool {
	r, err := c.QueryRole(ctx)
	return err == nil && r.CutOff == "" && (!r.ReadOnly || r.Applies)
}

// endOfRelatedServer returns the end of the binlog of a successor that had the pipeline's position
// of some minutes ago.
func (r *Resumer) endOfRelatedServer(ctx context.Context, memory source.PipelineState) (source.Position, error) {
	c, err := r.servers.connectAfterLogLoss(ctx, memory.PositionMinutesAgo(), memory)
	if err != nil {
		return "", err
	}
	defer c.Close()

	if !getsNewTransactions(ctx, c) {
		return "", server.MismatchFault(c.Server.Host, "it receives no changes")
	}

	end, err := c.CurrentPosition(ctx)
	if err != nil {
		return "", err
	}

	r.chosen.Store(&chosenPosition{end.Encode(), c.Server.UUID})
	return end.Encode(), nil
}

// Published is how far a stream has handed out changes, which may be beyond the checkpoint.
type Published struct {
	End  source.Position
	Open string // the GTID of a transaction after end whose first changes were handed out, or ""
}

// mayLackPublished reports whether another server, which has the checkpoint, may lack transactions
// that were published after it. If last is not known, it assumes so, provided that the pipeline may
// repair them. A Galera cluster or a group logs only what its other members have received.
func (r *Resumer) mayLackPublished(ctx context.Context, c *server.Session, checkpoint binlog.Position, last Published, known bool) (bool, error) {
	if checkpoint.Origin.File == "" || checkpoint.WasReadFrom(c.Server.UUID) {
		return false, nil
	}

	role, err := c.QueryRole(ctx)
	switch {
	case err != nil || role.Galera.On || role.Group != "":
		return false, err
	case !known:
		return r.captured.SkipUnreadable, nil
	}

	for _, text := range []source.Position{last.End, source.Position(string(checkpoint.Kind) + ":" + last.Open)} {
		if at, err := binlog.ParsePosition(text); err == nil && at.Kind == checkpoint.Kind {
			if has, err := c.BinlogContains(ctx, at); err != nil || !has {
				return err == nil, err
			}
		}
	}

	return false, nil
}

// ValidateSeek checks a position that an operator has chosen. Reading can start at any position
// that the server has reached, if it still has the binlog that follows.
func (r *Resumer) ValidateSeek(ctx context.Context, from, to source.Position) (skips bool, err error) {
	at, err := binlog.ParsePosition(to)
	if err != nil {
		return false, &kafkasync.Fault{
			Class: kafkasync.Stop, What: err.Error(), Fix: "write the position in the format that `kafkasync position show` prints",
		}
	}

	on, err := r.servers.ServerForSeek(ctx, at)
	if err != nil {
		return false, err
	}
	r.chosen.Store(&chosenPosition{to, on.UUID})

	was, err := binlog.ParsePosition(from)
	if err != nil {
		return true, nil //nolint:nilerr // there is none yet, or it is of another kind of database
	}
	return !was.HasReached(at), nil
}

// chosenPosition is a position to which the pipeline is about to skip, and its server.
type chosenPosition struct {
	at     source.Position
	server gtid.UUID
}

// originOf returns the origin of the checkpoint. A skip clears the saved origin until the
// checkpoint next moves, so meanwhile only the node that chose the position knows its server.
func (r *Resumer) originOf(checkpoint binlog.Position, memory source.CaptureState) *binlog.Origin {
	o := binlog.SavedOrigin(memory)
	if chosen := r.chosen.Load(); o.File == "" && chosen != nil && chosen.at == checkpoint.Encode() {
		o.FilePosition = binlog.UnreadOn(chosen.server)
	}
	return o
}

// ParseCheckpoint parses the pipeline's checkpoint. If that fails, the checkpoint is assumed to
// date from when the pipeline's source was Postgres.
func ParseCheckpoint(d *server.Dialer, from source.Position) (binlog.Position, error) {
	at, err := binlog.ParsePosition(from)
	if err != nil {
		return binlog.Position{}, d.WithPipelineName(faults.DatabaseKindChangedFault(d.Flavour, string(from)))
	}
	return at, nil
}

// ServerForSeek returns the server that can send the binlog after a position.
func (ch *Chooser) ServerForSeek(ctx context.Context, at binlog.Position) (on server.Info, err error) {
	c, err := ch.Connect(ctx, at)
	if err != nil {
		return on, err
	}
	defer c.Close()

	r, err := c.QueryRole(ctx)
	if err != nil {
		return on, err
	}

	if at, err = adaptToMember(ctx, c, r.Galera, at); err != nil {
		return on, err
	}

	return c.Server, ch.dumps.VerifyReadable(ctx, c, at)
}
