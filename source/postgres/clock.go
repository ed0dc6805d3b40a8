package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// observeClock compares the server's clock with the local clock.
func observeClock(ctx context.Context, conn *pgx.Conn, clock *source.Clock) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var micros int64
	asked := time.Now()
	if err := conn.QueryRow(ctx, "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::bigint").Scan(&micros); err != nil {
		return classifyError(err, "reading the server's clock")
	}
	clock.Observe(asked, time.UnixMicro(micros), time.Now())
	return nil
}

// ClockOffset implements source.ClockReporter.
func (s *stream) ClockOffset() time.Duration { return s.monitor.clock.Offset() }

// Silence implements source.SilenceReporter.
func (s *stream) Silence() time.Duration { return s.watchdog.silence() }

func (c *checker) checkClock(ctx context.Context, conn *pgx.Conn) {
	var clock source.Clock
	if err := observeClock(ctx, conn, &clock); err != nil {
		c.reportFailure("P38", err)
		return
	}
	c.CheckClock("P38", "the server", clock.Offset())
}
