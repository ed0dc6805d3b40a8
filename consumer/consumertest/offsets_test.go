package consumertest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

// ledger is a database that records the offsets of partition 1 that were handled, in one
// transaction with the stored offset.
type ledger struct {
	mu      sync.Mutex
	stored  consumer.StoredOffset
	handled []int64
	down    bool
	// fault is called before each transaction. It returns how long the process stalls, and the
	// errors before and after the commit.
	fault func() (stall time.Duration, before, after error)
}

func (l *ledger) withLock(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *ledger) config() consumer.Config {
	cfg := config()
	cfg.Logger, cfg.BatchSize = slog.New(slog.DiscardHandler), 3
	cfg.LoadOffset = func(_ context.Context, _ string, partition int32) (stored consumer.StoredOffset, err error) {
		l.withLock(func() {
			if l.down {
				err = errIndexDown
			} else if partition == 1 {
				stored = l.stored
			}
		})
		return stored, err
	}
	return cfg
}

func (l *ledger) Handle(ctx context.Context, batch []kafkasync.Message) error {
	var stall time.Duration
	var before, after error
	l.withLock(func() {
		if l.fault != nil {
			stall, before, after = l.fault()
		}
	})

	<-time.After(stall)

	l.mu.Lock()
	defer l.mu.Unlock()
	c, ok := consumer.CheckpointOf(ctx)
	switch {
	case before != nil:
		return before
	case !ok || l.stored != c.Previous:
		return errors.New("the stored offset has changed")
	}

	l.stored = c.Next
	for i := range batch {
		l.handled = append(l.handled, batch[i].Offset)
	}
	return after
}

// assertHandled fails the test unless exactly the offsets in [from, to) were handled, each once and
// in order, and the stored offset is to.
func (l *ledger) assertHandled(t *testing.T, from, to int64) {
	t.Helper()
	var want []int64
	for offset := from; offset < to; offset++ {
		want = append(want, offset)
	}

	l.withLock(func() {
		if !slices.Equal(l.handled, want) || l.stored.Offset != to {
			t.Errorf("got %v handled and offset %d stored, want %v and %d", l.handled, l.stored.Offset, want, to)
		}
	})
}

func TestStoredOffset_GivesExactlyOnceProcessing(t *testing.T) {
	for seed := range uint64(5) {
		faults, random := rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, 2))
		l := &ledger{fault: func() (stall time.Duration, before, after error) {
			switch faults.IntN(6) {
			case 0:
				before = errIndexDown
			case 1:
				after = errIndexDown // the answer to COMMIT is lost
			case 2:
				stall = 3 * time.Second
			}
			return stall, before, after
		}}

		consumertest.Run(t, l.config(), l, func(k *consumertest.Kafka) {
			const rounds = 25
			for range rounds {
				// Messages of one row must not be merged.
				k.Publish(changeInPartition1(1), changeInPartition1(1), changeInPartition1(2), changeInPartition1(1))
				switch random.IntN(5) {
				case 0:
					k.Restart()
				case 1:
					k.Lose("products", 1)
					k.Pass(time.Second)
					k.Commit("products", 1, 0) // what Kafka has does not count once an offset is stored
					k.Assign("products", 1)
				case 2:
					k.Revoke("products", 1)
					k.Pass(10 * time.Second)
					k.Assign("products", 1)
				}
				k.Pass(time.Duration(random.IntN(2000)) * time.Millisecond)
			}

			k.Pass(time.Minute)
			l.assertHandled(t, 0, 4*rounds)
			k.WantCommitted("products", 1, 4*rounds)
		})
	}
}

func TestLoadOffset_ResumesAtStoredOffset(t *testing.T) {
	l := &ledger{}
	consumertest.Run(t, l.config(), l, func(k *consumertest.Kafka) {
		k.Publish(changeInPartition1(0), changeInPartition1(1), changeInPartition1(2))

		// The database is restored from a backup.
		l.withLock(func() {
			l.stored.Offset = 1
			l.handled = l.handled[:1]
		})
		k.Publish(changeInPartition1(3))
		k.Pass(time.Second)
		l.assertHandled(t, 0, 4)

		// A former owner commits after the partition has moved.
		l.withLock(func() {
			l.stored.Offset = 5
			l.handled = append(l.handled, 4)
		})
		k.Publish(changeInPartition1(4), changeInPartition1(5))
		k.Pass(time.Second)
		l.assertHandled(t, 0, 6)
	})
}

func TestLoadOffset_ErrorBlocksPartition(t *testing.T) {
	l := &ledger{down: true}
	consumertest.Run(t, l.config(), l, func(k *consumertest.Kafka) {
		k.Publish(changeInPartition1(0))
		k.Pass(10 * time.Second)
		l.assertHandled(t, 0, 0)
		if err := k.Status().Err; !errors.Is(err, errIndexDown) {
			t.Errorf("got the status %v, want the error of LoadOffset", err)
		}

		l.withLock(func() { l.down = false })
		k.Pass(10 * time.Second)
		l.assertHandled(t, 0, 1)
	})
}

func TestLoadOffset_SkipsNoMessagesAfterTopicIsRecreated(t *testing.T) {
	l := &ledger{stored: consumer.StoredOffset{TopicID: "deleted", Offset: 1}, down: true}
	consumertest.Run(t, l.config(), l, func(k *consumertest.Kafka) {
		k.Publish(changeInPartition1(0), changeInPartition1(1))

		l.withLock(func() { l.down = false })
		k.Pass(10 * time.Second)
		l.assertHandled(t, 0, 2)
	})
}

func TestStoredOffset_StopsAtUndecodableRecord(t *testing.T) {
	l := &ledger{}
	consumertest.Run(t, l.config(), l, func(k *consumertest.Kafka) {
		private := changeInPartition1(0)
		private.For = "another"
		k.Publish(private)
		l.assertHandled(t, 1, 1)

		k.Revoke("products", 1) // so that the next three records are one batch
		k.Pass(time.Second)
		k.Publish(changeInPartition1(1))
		k.PublishRecord("products", 1, nil, []byte("no message"))
		k.Publish(changeInPartition1(3))
		k.Assign("products", 1)
		k.Pass(10 * time.Second)

		k.Restart()
		k.Pass(10 * time.Second)
		l.assertHandled(t, 1, 2)
		k.WantCommitted("products", 1, 2)
	})
}

func TestStoredOffset_StopsConsumerIfOutOfRange(t *testing.T) {
	for _, offset := range []int64{1, 9} { // deleted by the retention; after an end that Kafka has lost
		l := &ledger{}
		consumertest.Run(t, l.config(), l, func(k *consumertest.Kafka) {
			k.Publish(changeInPartition1(0), changeInPartition1(1), changeInPartition1(2))
			k.DeleteBefore("products", 1, 2)

			l.withLock(func() { l.stored.Offset = offset })
			k.Restart()
			k.Pass(time.Second)

			want := fmt.Sprintf("cannot be read at offset %d, the stored offset", offset)
			if err := k.WantError(); !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want the gap at the stored offset %d", err, offset)
			}
		})
	}
}

// A former owner stores an offset after the new owner has fetched the partition's end offset, but
// before it loads the stored offset.
func TestLoadOffset_AcceptsOffsetJustStoredByPreviousOwner(t *testing.T) {
	const loading = time.Second
	l := &ledger{}
	cfg := l.config()
	load := cfg.LoadOffset
	cfg.LoadOffset = func(ctx context.Context, topic string, partition int32) (consumer.StoredOffset, error) {
		<-time.After(loading)
		return load(ctx, topic, partition)
	}

	consumertest.Run(t, cfg, l, func(k *consumertest.Kafka) {
		k.Publish(changeInPartition1(0), changeInPartition1(1))
		l.withLock(func() { l.stored.Offset = 1 })
		k.Pass(2 * consumertest.Partitions * loading)
		l.assertHandled(t, 1, 2)
	})
}

func TestLoadOffset_CannotBeCombinedWithDeadLetterTopic(t *testing.T) {
	cfg := new(ledger).config()
	cfg.Brokers, cfg.Name, cfg.DeadLetters = []string{"127.0.0.1:1"}, "counter", "dead"

	if _, err := consumer.New(cfg); err == nil || !strings.Contains(err.Error(), "DeadLetters and LoadOffset") {
		t.Errorf("got %v, want an error that names both options", err)
	}
}
