package mysql

import (
	"context"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// observeClock compares the server's clock with the local clock.
func observeClock(ctx context.Context, c *session, clock *source.Clock) error {
	asked := time.Now()
	// UNIX_TIMESTAMP(NOW(6)) would be wrong in the hour that repeats when daylight saving time ends.
	seconds, err := queryValue(ctx, c, "reading the server's clock", "SELECT @@timestamp", func(text string) (float64, error) { return strconv.ParseFloat(text, 64) })
	if err != nil {
		return err
	}
	clock.Observe(asked, time.UnixMicro(int64(seconds*1e6)), time.Now())
	return nil
}

func (c *checker) checkClock(ctx context.Context) {
	var clock source.Clock
	if err := observeClock(ctx, c.conn, &clock); err != nil {
		c.reportFailure("M28", err)
		return
	}
	c.CheckClock("M28", c.server.displayName(), clock.Offset())
}
