package mysql

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
)

// proveContinuity decides where a stream resumes. It returns a server and a position only with the
// answers Continuous and Forked. resume_position.go examines one server, and resume_failover.go
// chooses among several.
func (s *Source) proveContinuity(ctx context.Context, checkpoint position, memory source.PipelineState) (*session, position, source.Verdict) {
	last, known := s.readAhead.Begin(memory)
	c, err := s.connectForResume(ctx, checkpoint)
	err = s.catchUp.asRetryableIfCatchingUp(err)
	behind, isBehind := errors.AsType[*behindError](err)
	switch {
	case err == nil:
		if c.isRenamedOrigin(ctx, checkpoint) {
			checkpoint.origin.server = c.server.uuid
		}
		lost, err := s.mayLackPublished(ctx, c, checkpoint, last, known)
		if err != nil {
			c.close()
			return nil, position{}, source.Verdict{Err: err}
		}
		if lost {
			return c, checkpoint, source.Verdict{Continuity: source.Forked}
		}
		read := checkpoint.origin.server
		return c, checkpoint, source.Verdict{Continuity: source.Continuous, Moved: read != (gtid.UUID{}) && read != c.server.uuid}
	case source.IsLostLog(err): // RecoverFromLogLoss asks for the proof, after a grace period
		return nil, position{}, source.Verdict{Continuity: source.Related, Err: err}
	case !s.skipUnreadable || kafkasync.ClassOf(err) != kafkasync.Stop:
	case isBehind && behind.fork.kind != "":
		c, connectErr := s.connectForResume(ctx, behind.fork)
		if connectErr != nil {
			return nil, position{}, source.Verdict{Err: connectErr}
		}
		if s.getsNewTransactions(ctx, c) && s.requireSharedHistory(ctx, c, memory.PositionMinutesAgo(), memory) == nil {
			s.log.WarnContext(ctx, "the server lacks transactions that were published before a failover; reading continues without them",
				"server", c.server.host, "lacks", behind.missing, "from", string(behind.fork.encode()))
			return c, behind.fork, source.Verdict{Continuity: source.Forked}
		}
		c.close()
	case isBehind && behind.hasReplicated, errors.Is(err, errOtherNumbering):
		// Waiting would prove no more, so the error names the position, and gets no grace period.
		end, proofErr := s.endOfRelatedServer(ctx, memory)
		if proofErr == nil {
			return nil, position{}, source.Verdict{Continuity: source.Related, Err: &source.LostError{Err: err, After: end}}
		}
		if kafkasync.ClassOf(proofErr) != kafkasync.Stop {
			err = proofErr
		}
	}
	return nil, position{}, source.Verdict{Err: err}
}

// getsNewTransactions reports whether the server is a primary or a running replica. Any other is no
// successor, but a stopped replica or the primary before a switchover, whose rows stay stale. If a
// running replica gets skipped transactions after all, they are read again.
func (s *Source) getsNewTransactions(ctx context.Context, c *session) bool {
	r, err := c.queryRole(ctx)
	return err == nil && r.cutOff == "" && (!r.readOnly || r.applies)
}

// endOfRelatedServer returns the end of the binlog of a successor that had the pipeline's position
// of some minutes ago.
func (s *Source) endOfRelatedServer(ctx context.Context, memory source.PipelineState) (source.Position, error) {
	c, err := s.connectAfterLogLoss(ctx, memory.PositionMinutesAgo(), memory)
	if err != nil {
		return "", err
	}
	defer c.close()
	if !s.getsNewTransactions(ctx, c) {
		return "", serverMismatchFault(c.server.host, "it receives no changes")
	}
	end, err := c.currentPosition(ctx)
	if err != nil {
		return "", err
	}
	s.chosen.Store(&chosenPosition{end.encode(), c.server.uuid})
	return end.encode(), nil
}

// published is how far a stream has handed out changes, which may be beyond the checkpoint.
type published struct {
	end  source.Position
	open string // the GTID of a transaction after end whose first changes were handed out, or ""
}

// trackReadAhead records the progress of a batch. A transaction that still waits for a
// semi-synchronous replica does not count: no query has seen it, so its loss leaves nothing stale.
func (s *stream) trackReadAhead(b *source.Batch) {
	if s.pastStart = s.pastStart || s.decoder.coverage.caughtUp; s.pastStart && b.Pos != "" {
		s.published = published{end: b.Pos}
	}
	if n := len(b.Changes); n > 0 && (b.Pos == "" || s.decoder.tx.containsChange(&b.Changes[n-1])) && !s.semiSync.isEnabled() {
		s.published.open = b.Changes[n-1].Place
	}
	s.source.readAhead.Set(s.published)
}

// mayLackPublished reports whether another server, which has the checkpoint, may lack transactions
// that were published after it. If last is not known, it assumes so, provided that the pipeline may
// repair them. A Galera cluster or a group logs only what its other members have received.
func (s *Source) mayLackPublished(ctx context.Context, c *session, checkpoint position, last published, known bool) (bool, error) {
	if checkpoint.origin.file == "" || checkpoint.wasReadFrom(c.server) {
		return false, nil
	}
	r, err := c.queryRole(ctx)
	switch {
	case err != nil || r.galera.on || r.group != "":
		return false, err
	case !known:
		return s.skipUnreadable, nil
	}
	for _, text := range []source.Position{last.end, source.Position(string(checkpoint.kind) + ":" + last.open)} {
		if at, err := parsePosition(text); err == nil && at.kind == checkpoint.kind {
			if has, err := c.binlogContains(ctx, at); err != nil || !has {
				return err == nil, err
			}
		}
	}
	return false, nil
}
