package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// ValidateSeek implements source.Repairable. Reading can start at any position that the server has
// reached, if it still has the binlog that follows.
func (s *Source) ValidateSeek(ctx context.Context, from, to source.Position) (skips bool, err error) {
	at, err := parsePosition(to)
	if err != nil {
		return false, &kafkasync.Fault{
			Class: kafkasync.Stop, What: err.Error(), Fix: "write the position in the format that `kafkasync position show` prints",
		}
	}
	on, err := s.serverForSeek(ctx, at)
	if err != nil {
		return false, s.withPipelineName(err)
	}
	s.chosen.Store(&chosenPosition{to, on.uuid})
	was, err := parsePosition(from)
	if err != nil {
		return true, nil //nolint:nilerr // there is none yet, or it is of another kind of database
	}
	return !was.hasReached(at), nil
}

// serverForSeek returns the server that can send the binlog after a position.
func (s *Source) serverForSeek(ctx context.Context, at position) (server, error) {
	c, err := s.connectForResume(ctx, at)
	if err != nil {
		return server{}, err
	}
	defer c.close()
	r, err := c.queryRole(ctx)
	if err != nil {
		return server{}, err
	}
	if at, err = c.adaptToMember(ctx, r.galera, at); err != nil {
		return server{}, err
	}
	return c.server, s.verifyBinlogReadableFrom(ctx, c, at)
}

// verifyBinlogReadableFrom briefly requests the binlog from a position. That is the only way to
// learn whether MariaDB still has it, and whether a file is damaged.
func (s *Source) verifyBinlogReadableFrom(ctx context.Context, c *session, at position) error {
	d, err := s.startDump(ctx, c.server, at)
	if err != nil {
		return err
	}
	defer d.close()
	select {
	case <-d.queue.Filled:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	// The server sends a few header events even if it lacks the requested binlog, so wait another
	// second for an error.
	first := time.NewTimer(time.Second)
	defer first.Stop()
	for {
		_, more, err := d.queue.Pop()
		if err != nil {
			return s.classifyBinlogDumpError(d, c.server, err)
		}
		if more {
			continue
		}
		select {
		case <-d.queue.Filled:
		case <-first.C:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// CheckReachable returns nil if a usable server accepts a new connection and responds before ctx
// ends.
func (s *Source) CheckReachable(ctx context.Context) error {
	c, err := s.connect(ctx)
	if _, ok := errors.AsType[*mysql.MyError](err); ok && !kafkasync.Unreachable(err) {
		return nil // an error response still proves that the server is reachable
	}
	if err != nil {
		return fmt.Errorf("connecting to the server: %w", err)
	}
	defer c.close()
	if err = c.exec(ctx, "pinging the server", fmt.Sprintf("SELECT '%*s' AS ping", source.ProbeBytes, "")); err != nil && ctx.Err() != nil {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the server accepts a login, but does not answer a large request", Unreachable: true,
			Fix: "check the MTU of the network between this machine and the server",
		}
	}
	return nil
}

// CheckLogRetained checks, for a paused or stopped pipeline, that the server still has the binlog
// after a position. The server purges by its retention settings, regardless of readers.
func (s *Source) CheckLogRetained(ctx context.Context, from source.Position, since time.Time) (source.RetainedLog, error) {
	kept := source.RetainedLog{Bytes: -1}
	if from == "" {
		return kept, nil
	}
	at, err := s.parseCheckpoint(from)
	if err != nil {
		return kept, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*connectTimeout)
	defer cancel()
	if s.mariaDB() { // MariaDB reveals a purge only to a dump request
		_, err := s.serverForSeek(ctx, at)
		if err := s.catchUp.asRetryableIfCatchingUp(err); err != nil {
			return kept, s.withPipelineName(err)
		}
	}
	c, err := s.connectForResume(ctx, at)
	if err := s.catchUp.asRetryableIfCatchingUp(err); err != nil {
		return kept, s.withPipelineName(err)
	}
	defer c.close()
	server, err := c.inspect(ctx)
	if err != nil {
		return kept, err
	}
	if server.rds.hidden {
		kept.Data = "changes that RDS deletes from its binlog before the pipeline reads them. " +
			"The retention period is unknown; to let kafkasync read it, run GRANT SELECT ON mysql.rds_configuration TO " + server.user
		return kept, nil
	}
	retention, err := server.binlogRetention()
	if err != nil {
		return kept, fmt.Errorf("reading the server's binlog retention period: %w", err)
	}
	kept.Data = server.describeChangesAtRisk(retention)
	if retention > 0 && time.Since(since) > retention/2 {
		kept.Danger = fmt.Sprintf("the server deletes binlog files %s after they were written, "+
			"even if the pipeline still needs them", formatRetention(retention))
	}
	return kept, nil
}
