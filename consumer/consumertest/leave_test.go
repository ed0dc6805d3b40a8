package consumertest

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// slowLeavingBroker is a broker that takes time to leave, as Kafka does. An error sent to pollErrs
// is returned by one Poll.
type slowLeavingBroker struct {
	*inMemoryBroker

	pollErrs chan error
}

func (b *slowLeavingBroker) Join(ctx context.Context) (group.Client, []string, error) {
	joined, missing, err := b.inMemoryBroker.Join(ctx)
	return &slowLeavingMember{joined, b.pollErrs}, missing, err
}

type slowLeavingMember struct {
	group.Client

	pollErrs chan error
}

func (m *slowLeavingMember) Poll(limit time.Duration) (any, error) {
	select {
	case err := <-m.pollErrs:
		return nil, err
	default:
		return m.Client.Poll(limit)
	}
}

func (m *slowLeavingMember) Close() {
	<-time.After(10 * time.Millisecond)
	m.Client.Close()
}

func TestRun_ReturnsErrDrainOnlyIfHandlerOutlastsLastDrain(t *testing.T) {
	fatal := ck.NewError(ck.ErrFatal, "fatal", true)
	shutdown := func(k *Kafka, _ chan<- error) { k.cancel() }
	failedShutdown := func(k *Kafka, pollErrs chan<- error) {
		k.cancel()
		k.Pass(time.Second)
		pollErrs <- fatal
	}

	tests := map[string]struct {
		end      func(k *Kafka, pollErrs chan<- error)
		rollback time.Duration // how long the handler runs after its context has ended
		took     time.Duration
		overruns bool
	}{
		"shutdown":                {shutdown, 0, 30 * time.Second, true},
		"shutdown, slow rollback": {shutdown, time.Minute, 30 * time.Second, true},
		"permanent error": {
			func(_ *Kafka, pollErrs chan<- error) { pollErrs <- errors.New("refused") }, 0, 30 * time.Second,
			true,
		},
		"client fails in the shutdown": {failedShutdown, 2 * time.Second, 3 * time.Second, false},
		"client fails, slow rollback":  {failedShutdown, time.Minute, 30 * time.Second, true},
		"shutdown before a rejoin": {func(k *Kafka, pollErrs chan<- error) {
			pollErrs <- ck.NewError(ck.ErrTransport, "disconnected", false)
			k.Pass(30*time.Second + 400*time.Millisecond)
			k.cancel()
		}, 0, 30 * time.Second, false},
	}

	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k := newKafka(t, consumer.Config{Topics: []string{"a"}, Name: "test"})
				b := &slowLeavingBroker{k.broker, make(chan error, 1)}
				k.startConsumerOnBroker(b, consumer.HandlerFunc(func(ctx context.Context, _ []kafkasync.Message) error {
					<-ctx.Done()
					wait.For(t.Context(), tt.rollback)
					return context.Cause(ctx)
				}))

				k.Publish(Change("a", "t", 1))

				began := time.Now()
				tt.end(k, b.pollErrs)
				<-k.done

				took := time.Since(began)
				if errors.Is(k.err, consumer.ErrDrain) != tt.overruns || (took-tt.took).Abs() > time.Second/2 {
					t.Errorf("got %v after %s, want ErrDrain to be %t after %s", k.err, took, tt.overruns, tt.took)
				}
			})
		})
	}
}

func TestShutdown_SlowBatchHoldsUpOnlyItsPartition(t *testing.T) {
	for slow, overruns := range map[time.Duration]bool{20 * time.Second: false, time.Hour: true} {
		h := new(sleepingHandler)
		Run(t, consumer.Config{Topics: []string{"a", "b", "c"}, Concurrency: 2}, h, func(k *Kafka) {
			k.Publish(slowMessage("a", slow.String()), slowMessage("b", "500ms"))
			k.Publish(slowMessage("c", "0s")) // waits for a slot when the shutdown begins

			began := time.Now()
			k.cancel()
			k.Pass(5 * time.Second)

			k.Publish(slowMessage("a", "0s"), slowMessage("b", "0s"))
			k.Pass(time.Second)
			k.WantCommitted("b", 1, 2)
			k.WantCommitted("c", 1, 1)

			err := k.cancelAndWait()
			took := time.Since(began)
			if errors.Is(err, consumer.ErrDrain) != overruns ||
				(took-min(slow, 30*time.Second)).Abs() > 100*time.Millisecond {
				t.Errorf("a batch of %s: got %v after %s, want an end with the batch, or ErrDrain after 30 s",
					slow, err, took)
			}
			if !overruns {
				k.WantCommitted("a", 1, 1)
			}
		})
	}
}
