package mysql

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// A server can lose the end of its log in a crash (sync_binlog other than 1), by a restore, or by a reset. It then gives the numbers of
// the lost transactions to new ones. Once it has reached the position again, nothing seems to lack, and the new ones would never be
// read. So a gap is recorded while the loss can be seen: in the numbers, or in the files.

// lostError is the error of a server that has lost transactions of its own.
type lostError struct {
	error

	whole bool // nothing is left of what they belonged to
}

func (e *lostError) Unwrap() error { return e.error }

func ownLoss(fault error) error { return &lostError{source.Lost(fault), false} }

// noteLost records a gap of all tables if err says that the server has lost transactions, once: a pipeline that waits is started again
// and again. It returns err.
func (s *Source) noteLost(ctx context.Context, err error, memory source.Memory, at place) error {
	if !errors.As(err, new(*lostError)) || s.lostAt == at.position() {
		return err
	}
	if err := s.noteGaps(ctx, memory, memory.Covered(), at.position(), causeLost); err != nil {
		return err
	}
	s.lostAt = at.position()
	return err
}

// unread is the name of a file that no log has: nothing was read yet.
const unread = "unread.000001"

// note stores where in a server's files the last transaction ends that was read. Memory.Intact holds it, since that is stored with the
// position, and releases before this one do not read it.
func note(memory source.Memory, read offset) {
	memory.SetIntact(place{kind: kindFile, file: read}.position())
}

// noted returns what note has stored; the zero offset if that is not known.
func noted(memory source.Memory) offset {
	text, _, _ := strings.Cut(string(memory.Intact()), " ") // some nodes have stored more after it
	at, err := parsePosition(source.Position(text))
	if err != nil {
		return offset{}
	}
	return at.file
}

func (s *stream) noteRead(e end) {
	if e.file != "" {
		note(s.journal.coverage.memory, offset{s.server.uuid, e.file, uint32(min(e.offset, math.MaxUint32))})
	}
}

// requireWhole records a gap if the files of the server end before the last transaction that was read from them, unless that was done
// at this place already. What others wrote is in the position by numbers that the server does not give again.
func (s *Source) requireWhole(ctx context.Context, c *session, memory source.Memory, at place) error {
	read := noted(memory)
	since := func(known source.Coverage) bool { return known.Since != at.position() }
	if read.file == "" || read.server != c.server.uuid || !slices.ContainsFunc(memory.Covered(), since) {
		return nil
	}
	if own, err := c.wrote(ctx, at); err != nil || !own {
		return err
	}
	files, err := c.logFiles(ctx)
	if denied(err) {
		return nil
	}
	if err != nil || read.cutOff(files) == "" {
		return err
	}
	covered := memory.Covered()
	for i := range covered {
		covered[i].Since = at.position()
	}
	return (&coverage{memory: memory, log: s.log, warned: s.warned}).commitGaps(ctx, covered, gapsOf(covered, at.position(), causeLost))
}

// noteGaps records a gap of some tables before the log can be opened.
func (s *Source) noteGaps(ctx context.Context, memory source.Memory, of []source.Coverage, at source.Position, cause string) error {
	return (&coverage{memory: memory, log: s.log, warned: s.warned}).commitGaps(ctx, memory.Covered(), gapsOf(of, at, cause))
}

// Renew implements source.Repairable. Nothing has to be prepared: reading goes on where the log ends.
func (s *Source) Renew(ctx context.Context, _, earlier source.Position, memory source.Memory) (source.Position, error) {
	at, err := s.renew(ctx, earlier, memory)
	return at, s.explain(err)
}

func (s *Source) renew(ctx context.Context, earlier source.Position, memory source.Memory) (source.Position, error) {
	c, err := s.heir(ctx, earlier, memory)
	if err != nil {
		return "", err
	}
	defer c.close()
	end, err := c.end(ctx, s.mariaDB())
	if err != nil {
		return "", err
	}
	if err := s.seekOn(ctx, c, end); source.IsLost(err) {
		return "", faults.Wait("the server cannot read its current binlog file", "run FLUSH BINARY LOGS; on the server to start a new binlog file")
	} else if err != nil {
		return "", err
	}
	return end.position(), nil
}

// heir connects to the server on which a pipeline can begin anew: it takes writes and has the pipeline's history. Of two such servers, one must
// have everything that the other one has.
func (s *Source) heir(ctx context.Context, earlier source.Position, memory source.Memory) (found *session, refused error) {
	for _, host := range s.to.hosts {
		c, err := s.try(ctx, host)
		if err == nil {
			if err = s.requireHistory(ctx, c, earlier, memory); err != nil {
				c.close()
			}
		}
		switch {
		case err != nil:
			if refused == nil || !kafkasync.Unreachable(err) {
				refused = err
			}
		case found == nil:
			found = c
		default:
			newer, older, err := s.newer(ctx, found, c)
			older.close()
			if err != nil {
				newer.close()
				return nil, err
			}
			found = newer
		}
	}
	if found != nil {
		return found, nil
	}
	return nil, refused
}

// newer tells which of two servers has everything that the other one has.
func (s *Source) newer(ctx context.Context, a, b *session) (newer, older *session, err error) {
	for range 2 {
		end, err := b.end(ctx, s.mariaDB())
		if err != nil {
			return a, b, err
		}
		if holds, err := a.holds(ctx, s.mariaDB(), end); err != nil || holds {
			return a, b, err
		}
		a, b = b, a
	}
	return a, b, s.dividedFault(a.server.host, b.server.host)
}

// requireHistory refuses a server that has never had a position. One that had it, and has purged or reset its log since, is the right one. A
// log that was reset begins with its first file, unlike that of a copy from before the position.
func (s *Source) requireHistory(ctx context.Context, c *session, position source.Position, memory source.Memory) error {
	at, err := s.resumeAt(position)
	if err != nil {
		return err
	}
	at.readOn = noted(memory).server
	err = s.continues(ctx, c, at)
	var lost *lostError
	if !errors.As(err, &lost) || lost.whole {
		if source.IsLost(err) {
			return nil
		}
		return err
	}
	files, filesErr := c.logFiles(ctx)
	if filesErr != nil {
		return filesErr
	}
	if len(files) > 0 {
		if _, number, err := splitFile(files[0].name); err == nil && number == 1 {
			return nil
		}
	}
	return err
}
