package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/resume"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// CanonicalPosition implements source.Repairable. It changes nothing: ValidateSeek tells the
// operator the canonical form.
func (s *Source) CanonicalPosition(text string) source.Position { return source.Position(text) }

// ValidateSeek implements source.Repairable.
func (s *Source) ValidateSeek(ctx context.Context, from, to source.Position) (skips bool, err error) {
	skips, err = s.resumer.ValidateSeek(ctx, from, to)
	return skips, s.dialer.WithPipelineName(err)
}

// RecoverFromLogLoss implements source.Repairable.
func (s *Source) RecoverFromLogLoss(ctx context.Context, _, earlier source.Position, memory source.PipelineState) (source.Position, error) {
	end, err := s.resumer.RecoverFromLogLoss(ctx, earlier, memory)
	return end, s.dialer.WithPipelineName(err)
}

// CheckReachable returns nil if a usable server accepts a new connection and responds before ctx
// ends.
func (s *Source) CheckReachable(ctx context.Context) error {
	c, err := s.dialer.Connect(ctx)
	if _, ok := errors.AsType[*mysql.MyError](err); ok && !kafkasync.Unreachable(err) {
		return nil // an error response still proves that the server is reachable
	}
	if err != nil {
		return fmt.Errorf("connecting to the server: %w", err)
	}
	defer c.Close()

	if err = c.Exec(ctx, "pinging the server", fmt.Sprintf("SELECT '%*s' AS ping", source.ProbeBytes, "")); err != nil && ctx.Err() != nil {
		return &kafkasync.Fault{
			Class:       kafkasync.Wait,
			What:        "the server accepts a login, but does not answer a large request",
			Unreachable: true,
			Fix:         "check the MTU of the network between this machine and the server",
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

	at, err := resume.ParseCheckpoint(s.dialer, from)
	if err != nil {
		return kept, err
	}

	ctx, cancel := context.WithTimeout(ctx, 2*server.ConnectTimeout)
	defer cancel()
	c, err := s.resumer.ConnectIfRetained(ctx, at)
	if err != nil {
		return kept, s.dialer.WithPipelineName(err)
	}
	defer c.Close()

	facts, err := c.Inspect(ctx)
	if err != nil {
		return kept, err
	}
	if facts.RDS.Hidden {
		kept.Data = "changes that RDS deletes from its binlog before the pipeline reads them. " +
			"The retention period is unknown; to let kafkasync read it, run GRANT SELECT ON mysql.rds_configuration TO " + facts.User
		return kept, nil
	}

	retention, err := facts.BinlogRetention()
	if err != nil {
		return kept, fmt.Errorf("reading the server's binlog retention period: %w", err)
	}

	kept.Data = facts.DescribeChangesAtRisk(retention)
	if retention > 0 && time.Since(since) > retention/2 {
		kept.Danger = fmt.Sprintf("the server deletes binlog files %s after they were written, "+
			"even if the pipeline still needs them", server.FormatRetention(retention))
	}

	return kept, nil
}
