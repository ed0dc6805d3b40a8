// Package consumertest tests a consumer's handler without a broker and in virtual time: backoffs,
// delays and drains of any length take no time. It runs the real consumer on an in-memory broker,
// so batches, retries, commits, dead letters and rebalances behave as on Kafka.
//
//	func TestIndex_SurvivesOutage(t *testing.T) {
//		cfg := consumer.Config{Topics: []string{"products"}}
//		consumertest.Run(t, cfg, handler, func(k *consumertest.Kafka) {
//			k.Publish(consumertest.Change("products", "public.products", 42))
//			k.Pass(time.Minute)
//			k.WantCommitted("products", 0, 1)
//		})
//	}
//
// The test's function runs in a testing/synctest bubble. Everything that the handler waits for must
// be in the bubble too: virtual time does not advance while the handler waits for a real server.
// After five seconds of such a wait, Run panics with the stack of the waiting goroutine.
package consumertest

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
)

// Run runs a consumer with cfg and h, and calls script, which publishes messages and checks the
// results. cfg needs neither Name nor Brokers. After script, Run stops the consumer. The test fails
// if the consumer has already stopped, or does not shut down cleanly.
func Run(t *testing.T, cfg consumer.Config, h consumer.Handler, script func(k *Kafka)) {
	t.Helper()
	dog := new(watchdog)
	watching, stopWatching := context.WithCancel(t.Context())
	defer stopWatching()
	go dog.run(watching, t.Name())

	synctest.Test(t, func(t *testing.T) {
		t.Helper()
		dog.watchThisBubble()
		cfg.Name = cmp.Or(cfg.Name, "test")

		k := newKafka(t, cfg)
		k.watchdog = dog
		k.startConsumerOnBroker(k.broker, h)
		script(k)
		k.Stop()
	})
}

func (k *Kafka) startConsumerOnBroker(b broker.Broker, h consumer.Handler) {
	k.t.Helper()
	c, err := consumer.NewOn(k.cfg, b)
	if err != nil {
		k.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(k.t.Context())
	k.handler = h
	k.consumer = c
	k.cancel = cancel
	k.done = make(chan struct{})

	go func() {
		defer close(k.done)
		k.err = c.Run(ctx, &raceSafeHandler{h, &k.order, k.watchdog})
	}()
	synctest.Wait()
}

// raceSafeHandler wraps a handler so that a test can access the handler's data between calls
// without tripping the race detector. It briefly locks a mutex before and after each call.
// Kafka.Pass and Kafka.Stop lock the same mutex in the test's goroutine, which creates the
// happens-before edges.
type raceSafeHandler struct {
	consumer.Handler

	order    *sync.Mutex
	watchdog *watchdog
}

// Handle implements consumer.Handler.
func (h *raceSafeHandler) Handle(ctx context.Context, batch []kafkasync.Message) error {
	h.watchdog.noteProgress()
	establishHappensBefore(h.order)
	defer establishHappensBefore(h.order)
	return h.Handler.Handle(ctx, batch)
}

// Validate calls Validate of the handler, if it has one.
func (h *raceSafeHandler) Validate() error {
	if v, ok := h.Handler.(interface{ Validate() error }); ok {
		return v.Validate()
	}
	return nil
}

// establishHappensBefore creates a happens-before edge from the last unlock of mu to the caller.
func establishHappensBefore(mu *sync.Mutex) {
	mu.Lock()
	defer mu.Unlock()
}

// Stop ends the consumer as SIGTERM would, and waits for its handlers. It fails the test if the
// consumer's Run returns anything but the context's error.
func (k *Kafka) Stop() {
	k.t.Helper()
	if k.stopped {
		return
	}
	if err := k.cancelAndWait(); !errors.Is(err, context.Canceled) || errors.Is(err, consumer.ErrDrain) {
		k.t.Errorf("the consumer did not shut down cleanly: %v", err)
	}
}

// WantError stops the consumer, unless it has already stopped, and returns the error from
// Consumer.Run. It fails the test if Run returned only the context's error.
func (k *Kafka) WantError() error {
	k.t.Helper()
	err := k.cancelAndWait()
	if errors.Is(err, context.Canceled) && !errors.Is(err, consumer.ErrDrain) {
		k.t.Errorf("the consumer shut down cleanly, but the test expects an error")
	}
	return err
}

func (k *Kafka) cancelAndWait() error {
	establishHappensBefore(&k.order)
	defer establishHappensBefore(&k.order)
	k.cancel()
	<-k.done
	k.stopped = true
	return k.err
}

// Restart stops the consumer and starts a new one with the same handler, which resumes at the
// committed offsets.
func (k *Kafka) Restart() {
	k.t.Helper()
	k.Stop()
	k.stopped = false
	k.startConsumerOnBroker(k.broker, k.handler)
}

// Status returns the consumer's status.
func (k *Kafka) Status() consumer.Status { return k.consumer.Status() }

// Pass advances virtual time, and returns when the consumer has done everything that is due by
// then.
func (k *Kafka) Pass(d time.Duration) {
	establishHappensBefore(&k.order)
	defer establishHappensBefore(&k.order)
	timer := time.NewTimer(d)
	defer timer.Stop()
	<-timer.C
	synctest.Wait()
}

// WantCommitted fails the test unless offset is committed for the partition, which means that all
// messages before it are done. -1 means no commit.
func (k *Kafka) WantCommitted(topic string, partition int32, offset int64) {
	k.t.Helper()
	if got := k.Committed(topic, partition); got != offset {
		k.t.Errorf("partition %d of topic %s: the committed offset is %d, but the test expects %d", partition, topic, got, offset)
	}
}

// WantFailing fails the test unless the partition's current batch fails with an error for which
// errors.Is(err, want) is true.
func (k *Kafka) WantFailing(topic string, partition int32, want error) {
	k.t.Helper()
	for _, p := range k.Status().Partitions {
		if p.Topic == topic && p.Partition == partition {
			if !errors.Is(p.Failing, want) || want == nil {
				k.t.Errorf("partition %d of topic %s: the current batch's error is %v, but the test expects %v",
					partition, topic, p.Failing, want)
			}
			return
		}
	}
	k.t.Errorf("partition %d of topic %s is not assigned to the consumer", partition, topic)
}
