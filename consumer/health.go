package consumer

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// HealthHandler returns a health check for an HTTP server. It answers 200 while messages can flow,
// and otherwise 503 with the reason: Status has an Err, the consumer has not joined its group, or a
// partition has been stuck or failing for a minute.
//
// Use it for alerts or readiness. A restart cures few of these causes, so it makes a poor liveness
// probe.
func (c *Consumer) HealthHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := c.Status().problem(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "ok\n") // fails only if the client has disconnected
	})
}

func (s Status) problem() error {
	switch {
	case s.Err != nil:
		return s.Err
	case !s.Joined:
		return errors.New("the consumer is not a member of its group")
	}
	for i := range s.Partitions {
		switch p := &s.Partitions[i]; {
		case p.Stuck:
			return fmt.Errorf("the handler of partition %d of topic %s is stuck", p.Partition, p.Topic)
		case p.Failing != nil && time.Since(p.Since) >= stuckAfter:
			return fmt.Errorf("partition %d of topic %s keeps failing: %w", p.Partition, p.Topic, p.Failing)
		}
	}
	return nil
}
