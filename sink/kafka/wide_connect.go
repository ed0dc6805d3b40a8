package kafka

import (
	"context"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

const (
	// connectGrace is how long wide batches wait for franz-go's first attempt to connect. The first
	// batch after a failover is wide, and librdkafka may need seconds for it.
	connectGrace      = 2 * time.Second
	maxConnectBackoff = 10 * time.Second
	// iamConnectPause separates franz-go's connections from librdkafka's. With IAM, the smallest
	// broker of Amazon MSK accepts four connections a second (aws/aws-msk-iam-auth#70).
	iamConnectPause = time.Second
)

// wideConnector connects a wide.Producer in the background. Until that succeeds, librdkafka sends
// everything: during a credential rotation, new connections may fail while its own still work.
type wideConnector struct {
	cancel context.CancelFunc
	tried  <-chan struct{} // closed after the first attempt, or after connectGrace
	ended  chan struct{}

	mu       sync.Mutex
	producer *wide.Producer
	err      error
}

// connectWide starts to connect franz-go, unless that has been done or the properties rule it out.
func (s *Sink) connectWide(ctx context.Context) {
	if s.wide.connector != nil || s.wide.cfg == nil {
		return
	}

	events := wide.Events{
		Acked: func() {
			s.window.acked.Add(1)
			s.window.setLastError(nil)
		},
		Refused:   func(topic string, err error) { s.window.fail(&deliveryError{topic: topic, err: err, wide: true}) },
		Retrying:  s.window.setLastError,
		Throttled: s.health.throttle,
	}

	s.wide.connector = startWideConnector(ctx, s.cfg, func(ctx context.Context) (*wide.Producer, error) {
		return wide.Connect(ctx, s.wide.cfg, events)
	})
}

func startWideConnector(ctx context.Context, cfg Config, connect func(context.Context) (*wide.Producer, error)) *wideConnector {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	grace, endGrace := context.WithTimeout(ctx, connectGrace)
	c := &wideConnector{cancel: cancel, tried: grace.Done(), ended: make(chan struct{})}

	var pause time.Duration
	if cfg.AWSRegion != "" {
		pause = iamConnectPause
	}

	go func() {
		defer close(c.ended)
		defer endGrace()
		for ; wait.For(ctx, pause); pause = min(max(time.Second, 2*pause), maxConnectBackoff) {
			producer, err := connect(ctx)
			c.mu.Lock()
			c.producer = producer
			c.err = err
			c.mu.Unlock()

			endGrace()
			if err == nil {
				return
			}
		}
	}()
	return c
}

// await returns the producer or the last attempt's error. Both are nil while the first attempt is
// overdue.
func (c *wideConnector) await(ctx context.Context) (*wide.Producer, error) {
	select {
	case <-c.tried:
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.producer, c.err
}

// close closes franz-go. The next wide batch would connect again.
func (w *wideState) close() {
	c := w.connector
	if c == nil {
		return
	}

	w.connector = nil
	for _, t := range w.topics {
		t.known = 0
	}

	c.cancel()
	<-c.ended
	if c.producer != nil {
		c.producer.Close()
	}
}
