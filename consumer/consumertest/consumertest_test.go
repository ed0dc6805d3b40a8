package consumertest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

func config() consumer.Config { return consumer.Config{Topics: []string{"products"}} }

func change(id int) kafkasync.Message { return consumertest.Change("products", "public.products", id) }

// changeInPartition1 returns a change that goes to partition 1.
func changeInPartition1(id int) kafkasync.Message {
	m := change(id)
	m.Partition = 1
	return m
}

var errIndexDown = errors.New("the index is down")

func TestConsumer_RetriesFailedBatchWithBackoffUntilItSucceeds(t *testing.T) {
	var times []time.Time
	healthy := false
	h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		times = append(times, time.Now())
		if !healthy {
			return errIndexDown
		}
		if len(batch) != 1 {
			t.Errorf("got the batch %v, want one message", batch)
		}
		return nil
	})

	consumertest.Run(t, config(), h, func(k *consumertest.Kafka) {
		k.Publish(changeInPartition1(1))
		k.WantFailing("products", 1, errIndexDown)
		k.Pass(10 * time.Minute)
		k.WantCommitted("products", 1, 0)

		want := 100 * time.Millisecond
		for i := 1; i < len(times); i++ {
			// Jitter picks from the upper half of each backoff, and the consumer polls every 5 ms.
			if d := times[i].Sub(times[i-1]); d < want/2 || d > want+10*time.Millisecond {
				t.Errorf("pause %d: got %s, want %s to %s", i, d, want/2, want)
			}
			want = min(2*want, 30*time.Second)
		}
		if n := len(times); n < 20 || n > 60 {
			t.Errorf("got %d attempts in ten minutes, want 20 to 60", n)
		}

		healthy = true
		k.Pass(time.Minute)
		tried := len(times)
		k.WantCommitted("products", 1, 1)

		k.Pass(time.Minute)
		k.Restart()
		k.Pass(time.Minute)
		if len(times) != tried {
			t.Errorf("got %d calls, want still %d after the commit", len(times), tried)
		}
	})
}

func TestRebalance_WaitsForHandlerUnlessPartitionIsLost(t *testing.T) {
	type call struct {
		ended time.Duration
		cause error
	}
	var calls []call
	h := consumer.HandlerFunc(func(ctx context.Context, _ []kafkasync.Message) error {
		began := time.Now()
		timer := time.NewTimer(20 * time.Second)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
		calls = append(calls, call{time.Since(began), context.Cause(ctx)})
		return context.Cause(ctx)
	})

	t.Run("a revocation", func(t *testing.T) {
		calls = nil
		consumertest.Run(t, config(), h, func(k *consumertest.Kafka) {
			k.Publish(changeInPartition1(1))
			k.Revoke("products", 1)
			k.Pass(10 * time.Second)
			k.WantCommitted("products", 1, 0)
			k.Pass(20 * time.Second)
			k.WantCommitted("products", 1, 1)
			if n := len(k.Status().Partitions); n != consumertest.Partitions-1 {
				t.Errorf("got %d partitions, want one fewer than the topic has", n)
			}
		})

		if len(calls) != 1 || calls[0].cause != nil {
			t.Errorf("got %v, want one call that was not canceled", calls)
		}
	})

	t.Run("a revocation that times out", func(t *testing.T) {
		calls = nil
		cfg := config()
		cfg.Drain = 5 * time.Second

		consumertest.Run(t, cfg, h, func(k *consumertest.Kafka) {
			k.Publish(changeInPartition1(1))
			k.Revoke("products", 1)
			k.Pass(15 * time.Second)
			k.WantCommitted("products", 1, 0)
		})

		if len(calls) != 1 || !errors.Is(calls[0].cause, consumer.ErrRevoked) || calls[0].ended < 5*time.Second ||
			calls[0].ended > 6*time.Second {
			t.Errorf("got %v, want one call that ended after 5 s", calls)
		}
	})

	t.Run("a loss", func(t *testing.T) {
		calls = nil
		consumertest.Run(t, config(), h, func(k *consumertest.Kafka) {
			k.Publish(changeInPartition1(1))
			k.Lose("products", 1)
			k.Pass(time.Second)
			k.WantCommitted("products", 1, 0)

			k.Assign("products", 1) // no other member has handled the message
			k.Pass(time.Minute)
			k.WantCommitted("products", 1, 1)
		})

		if len(calls) != 2 || !errors.Is(calls[0].cause, consumer.ErrRevoked) || calls[0].ended > time.Second ||
			calls[1].cause != nil {
			t.Errorf("got %v, want one call that ended at once, and another one", calls)
		}
	})
}

// A handler that ignores its context may still be running when its partition is reassigned to the
// same member. The partition then waits for the handler to return.
func TestHandler_RunsOneAtATimePerPartition(t *testing.T) {
	running, maxAtOnce, calls := 0, 0, 0
	h := consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error {
		calls++
		running++
		maxAtOnce = max(maxAtOnce, running)
		<-time.After(time.Minute)
		running--
		return nil
	})

	cfg := config()
	cfg.Drain = time.Second

	consumertest.Run(t, cfg, h, func(k *consumertest.Kafka) {
		k.Publish(changeInPartition1(1))
		k.Revoke("products", 1)
		k.Pass(2 * time.Second)

		k.Assign("products", 1)
		k.Pass(2 * time.Second)
		if p := k.Status().Partitions; len(p) != 2 || !p[1].Stuck {
			t.Errorf("got %+v, want partition 1 stuck", p)
		}

		k.Pass(5 * time.Minute)
		k.WantCommitted("products", 1, 1)
		if p := k.Status().Partitions; len(p) != 2 || p[1].Stuck {
			t.Errorf("got %+v, want partition 1 no longer stuck", p)
		}
	})

	if maxAtOnce != 1 || calls != 2 {
		t.Errorf("got %d calls, %d of them at the same time, want 2 and 1", calls, maxAtOnce)
	}
}

func TestCommit_IsRetried(t *testing.T) {
	for _, code := range []ck.ErrorCode{ck.ErrNotCoordinator, ck.ErrUnknown} {
		n := 0
		h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
			n += len(batch)
			return nil
		})

		consumertest.Run(t, config(), h, func(k *consumertest.Kafka) {
			k.FailCommits(ck.NewError(code, "", false))
			k.Publish(changeInPartition1(1))
			k.Pass(time.Minute)
			k.WantCommitted("products", 1, 0) // the consumer commits where it begins
			if k.Status().Err == nil {
				t.Error("got no error in the status, want the failed commit")
			}

			k.FailCommits(nil)
			k.Pass(time.Second)
			k.WantCommitted("products", 1, 1)
			if err := k.Status().Err; err != nil || n != 1 {
				t.Errorf("got %d messages, error %v, want one and none", n, err)
			}
		})
	}
}

func TestDeadLetters_AreRetriedUntilDeadLetterTopicAcceptsThem(t *testing.T) {
	cfg := config()
	cfg.DeadLetters, cfg.Retries = "products-dead", 2
	tries := 0
	h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		i := slices.IndexFunc(batch, func(m kafkasync.Message) bool { return string(m.Key) == "2" })
		if i < 0 {
			return nil
		}
		tries++
		return consumer.Failed(batch[i], errIndexDown)
	})

	consumertest.Run(t, cfg, h, func(k *consumertest.Kafka) {
		k.FailDeadLetters(errors.New("it is full"))
		k.Publish(changeInPartition1(1), changeInPartition1(2), changeInPartition1(3))
		k.PublishRecord("products", 1, nil, []byte("by hand"))
		k.Pass(10 * time.Minute)
		k.WantCommitted("products", 1, 1)
		k.WantFailing("products", 1, errIndexDown)

		k.FailDeadLetters(nil)
		k.Pass(time.Minute)
		k.WantCommitted("products", 1, 4)

		dead := k.DeadLetters()
		if len(dead) != 2 || string(dead[0].Key) != "2" || dead[0].Headers["dead-offset"] != "1" ||
			string(dead[1].Value) != "by hand" {
			t.Fatalf("got %v, want the failed message and the undecodable record", dead)
		}
		if got := dead[0].Headers["dead-attempts"]; got != fmt.Sprint(tries) || tries < 4 {
			t.Errorf("got %s attempts in the dead letter, want %d, more than 3", got, tries)
		}
	})
}

func accept(context.Context, []kafkasync.Message) error { return nil }

// deleteTwoUnread deletes two messages of partition 1 before the consumer has read them, and leaves
// two.
func deleteTwoUnread(k *consumertest.Kafka) {
	k.Publish(changeInPartition1(1), changeInPartition1(2), changeInPartition1(3),
		changeInPartition1(4), changeInPartition1(5))
	k.Pass(time.Second)
	k.Commit("products", 1, 1) // as if the messages from offset 1 on had not been handled
	k.DeleteBefore("products", 1, 3)
	k.Lose("products", 1)
	k.Assign("products", 1)
}

func TestConsumer_StopsWithErrorIfUnreadMessagesWereDeleted(t *testing.T) {
	refusing := config()
	// This error would be transient if it came from Kafka.
	refusing.OnGap = func(context.Context, consumer.Gap) error { return context.DeadlineExceeded }

	configs := map[string]consumer.Config{"2 messages": config(), context.DeadlineExceeded.Error(): refusing}

	for want, cfg := range configs {
		t.Run(want, func(t *testing.T) {
			consumertest.Run(t, cfg, consumer.HandlerFunc(accept), func(k *consumertest.Kafka) {
				deleteTwoUnread(k)
				if err := k.WantError(); !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want an error that says %q", err, want)
				}
			})
		})
	}
}

// After a long outage, usually all partitions have a gap.
func TestLostMessages_SuggestedCommandResetsAllPartitions(t *testing.T) {
	consumertest.Run(t, config(), consumer.HandlerFunc(accept), func(k *consumertest.Kafka) {
		truncate := kafkasync.Message{Topic: "products", Table: "public.products", Op: kafkasync.Truncated}
		k.Publish(truncate, changeInPartition1(1), changeInPartition1(2), changeInPartition1(3))
		k.Pass(time.Second)

		for p, end := range []int64{1, 3} {
			k.DeleteBefore("products", int32(p), end)
			k.Commit("products", int32(p), 0)
			k.Lose("products", int32(p))
		}
		k.Assign("products", 1)

		var fault *kafkasync.Fault
		if err := k.WantError(); !errors.As(err, &fault) || !strings.Contains(fault.Risk, "4 messages") ||
			!strings.Contains(fault.Fix, "--topic products --reset-offsets") {
			t.Errorf("got %v, want one command for the 4 messages of both partitions", err)
		}
	})
}

// OnGap may refresh the store before it returns.
func TestOnGap_SlowCallDoesNotBlockOtherPartitions(t *testing.T) {
	gapCalls := 0
	cfg := config()
	cfg.OnGap = func(context.Context, consumer.Gap) error {
		gapCalls++
		<-time.After(time.Hour)
		return nil
	}

	consumertest.Run(t, cfg, consumer.HandlerFunc(accept), func(k *consumertest.Kafka) {
		deleteTwoUnread(k)
		// To partition 0.
		k.Publish(kafkasync.Message{Topic: "products", Table: "public.products", Op: kafkasync.Truncated})
		k.Pass(time.Second)
		k.WantCommitted("products", 0, 1)

		k.WantCommitted("products", 1, 1) // a process that takes over finds the gap too
		k.DeleteBefore("products", 1, 4)  // the topic's retention continues
		k.Pass(time.Hour)
		k.WantCommitted("products", 1, 5)
	})

	if gapCalls != 1 {
		t.Errorf("got %d calls of OnGap, want 1", gapCalls)
	}
}

func TestSync_DelayMessageRepairsOutdatedRow(t *testing.T) {
	var mu sync.Mutex // partitions are handled at the same time
	primary, store := map[int64]string{1: "old"}, map[int64]string{}
	h := consumer.Sync[int64, string]{
		Table: "public.products", KeepStale: true,
		Load: func(_ context.Context, ids []int64) (map[int64]string, error) {
			mu.Lock()
			defer mu.Unlock()
			found := map[int64]string{}
			for _, id := range ids {
				if row, ok := primary[id]; ok {
					found[id] = row
				}
			}
			return found, nil
		},
		Upsert: func(_ context.Context, found []consumer.Item[int64, string]) error {
			mu.Lock()
			defer mu.Unlock()
			for _, f := range found {
				store[f.ID] = f.Row
			}
			return nil
		},
		Delete: func(_ context.Context, missing []consumer.Ref[int64]) error {
			mu.Lock()
			defer mu.Unlock()
			for _, m := range missing {
				delete(store, m.ID)
			}
			return nil
		},
	}

	consumertest.Run(t, config(), h, func(k *consumertest.Kafka) {
		sent := k.Publish(change(1), change(2))
		k.Pass(time.Second)

		primary[1] = "new" // the first Load did not find it
		k.Pass(5 * time.Minute)
		k.Publish(consumertest.Twin(sent[0]), consumertest.Twin(sent[1]))
		k.Pass(time.Second)

		if len(store) != 1 || store[1] != "new" {
			t.Errorf("got %v stored, want only the new value of row 1", store)
		}
	})
}

func TestSkipForeign_SkipsOnlyRecordsOfOtherProducers(t *testing.T) {
	cfg := config()
	cfg.SkipForeign = true

	consumertest.Run(t, cfg, consumer.HandlerFunc(accept), func(k *consumertest.Kafka) {
		k.PublishRecord("products", 1, nil, []byte(`{"id":1}`), kafkasync.Header{Key: "trace"})
		k.Publish(changeInPartition1(1))
		k.PublishRecord("products", 1, nil, []byte(`{"id":1}`),
			kafkasync.Header{Key: "pipeline", Value: []byte("shop")})

		k.Pass(time.Minute)
		k.WantCommitted("products", 1, 2)
	})
}
