package consumer_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
)

// silentBroker never answers.
type silentBroker struct{ broker.Broker }

func (silentBroker) Join(ctx context.Context) (group.Client, []string, error) {
	<-ctx.Done()
	return nil, nil, ctx.Err()
}

func TestRun_FailsWhileAnotherRunIsActive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := consumer.Config{Name: "indexer", Topics: []string{"products"}, Logger: slog.New(slog.DiscardHandler)}
		c, err := consumer.NewOn(cfg, silentBroker{})
		if err != nil {
			t.Fatal(err)
		}
		h := consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error { return nil })

		for range 2 { // Run may be called again after it has returned
			ctx, cancel := context.WithCancel(t.Context())
			first := make(chan error)
			go func() { first <- c.Run(ctx, h) }()
			synctest.Wait()

			for range 2 { // a refused Run does not release the first
				if err := c.Run(ctx, h); !errors.Is(err, consumer.ErrRunning) {
					t.Errorf("second Run: got %v, want ErrRunning", err)
				}
			}

			cancel()
			if err := <-first; !errors.Is(err, context.Canceled) {
				t.Errorf("first Run: got %v, want context.Canceled", err)
			}
		}
	})
}
