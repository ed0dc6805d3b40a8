package consumertest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// callRecorder is a handler that takes a millisecond for each message, and records its calls.
type callRecorder struct {
	fail func([]kafkasync.Message) error // may be nil

	mu        sync.Mutex
	running   []*[]kafkasync.Message
	maxAtOnce int            // calls at once
	overlaps  int            // calls beside one of the same partition with the same row, or a truncate
	times     map[string]int // how often each key was handled
}

func (c *callRecorder) Handle(ctx context.Context, batch []kafkasync.Message) error {
	c.mu.Lock()
	for _, other := range c.running {
		if (*other)[0].Topic == batch[0].Topic && (*other)[0].Partition == batch[0].Partition &&
			conflict(*other, batch) {
			c.overlaps++
		}
	}
	c.running = append(c.running, &batch)
	c.maxAtOnce = max(c.maxAtOnce, len(c.running))
	c.mu.Unlock()

	wait.For(ctx, time.Duration(len(batch))*time.Millisecond)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.running = slices.DeleteFunc(c.running, func(other *[]kafkasync.Message) bool { return other == &batch })

	if c.times == nil {
		c.times = map[string]int{}
	}
	for i := range batch {
		c.times[string(batch[i].Key)]++
	}

	if c.fail != nil {
		return c.fail(batch)
	}
	return nil
}

// conflict reports whether two batches share a row, or one of them has a truncate.
func conflict(a, b []kafkasync.Message) bool {
	for _, x := range a {
		if slices.ContainsFunc(b, func(y kafkasync.Message) bool {
			return x.Op == kafkasync.Truncated || y.Op == kafkasync.Truncated || string(x.Key) == string(y.Key)
		}) {
			return true
		}
	}
	return false
}

func (c *callRecorder) timesHandled(id int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.times[fmt.Sprint(id)]
}

// bulkChange returns the changes of the rows from 0 to n, in partition 1.
func bulkChange(n int) (all []kafkasync.Message) {
	for id := range n {
		all = append(all, changeInPartition1(id))
	}
	return all
}

func withCommit(m kafkasync.Message, xid uint32) kafkasync.Message {
	m.Pos, m.Xid = fmt.Sprintf("0/%X", xid), xid
	return m
}

func TestConcurrency_BoundsHandlerCallsAndQueries(t *testing.T) {
	for limit, want := range map[int]int{0: 6, 2: 2} {
		var h callRecorder
		cfg := consumer.Config{Topics: []string{"a", "b", "c"}, Concurrency: limit}
		cfg.Primary = func(ctx context.Context, query string) (bool, error) {
			return true, h.Handle(ctx, slices.Repeat([]kafkasync.Message{{Topic: query}}, 50))
		}

		consumertest.Run(t, cfg, &h, func(k *consumertest.Kafka) {
			var all []kafkasync.Message
			for id := range 300 {
				all = append(all, withCommit(consumertest.Change(cfg.Topics[id%3], "t", id), 7))
			}

			k.Publish(all...)
			k.Pass(time.Minute)
			if h.maxAtOnce != want || k.Status().Handled != 300 {
				t.Errorf("Concurrency %d: got %d calls at once and %d messages, want %d and 300",
					limit, h.maxAtOnce, k.Status().Handled, want)
			}
		})
	}
}

func TestPrimary_BatchWaitsForItsCommitsWithoutHoldingSlot(t *testing.T) {
	var h callRecorder
	var visible atomic.Bool
	cfg := config()
	cfg.Concurrency = 1
	cfg.Primary = func(_ context.Context, query string) (bool, error) {
		return visible.Load() || !strings.Contains(query, "4711"), nil
	}

	consumertest.Run(t, cfg, &h, func(k *consumertest.Kafka) {
		// Deduplication drops the first.
		k.Publish(withCommit(changeInPartition1(1), 4711), withCommit(changeInPartition1(1), 4712))
		other := 2
		for consumertest.PartitionOf(change(other).Key) != 0 {
			other++
		}
		k.Publish(withCommit(change(other), 4713))

		k.Pass(70 * time.Second)
		failing := k.Status().Partitions[1].Failing
		if h.timesHandled(1) > 0 || h.timesHandled(other) != 1 || failing == nil {
			t.Errorf("got %v and the error %v, want only the visible row, and the wait in the status", h.times, failing)
		}

		visible.Store(true)
		k.Pass(time.Second)
		k.WantCommitted("products", 1, 2)

		visible.Store(false)
		k.Publish(withCommit(changeInPartition1(1), 4711)) // does not hold up the shutdown
	})
}

func TestPrimary_GivesUpOnUnknownCommitsOnce(t *testing.T) {
	var h callRecorder
	cfg := config()
	cfg.Primary = func(_ context.Context, query string) (bool, error) {
		return strings.Contains(query, "hidden AND known"), nil
	}

	consumertest.Run(t, cfg, &h, func(k *consumertest.Kafka) {
		older := withCommit(changeInPartition1(2), 8)
		older.Committed = time.Now().Add(-time.Second)
		k.Publish(withCommit(changeInPartition1(1), 7))
		k.Publish(older)

		k.Pass(14 * time.Second)
		k.WantCommitted("products", 1, 0)

		k.Pass(2 * time.Second)
		k.WantCommitted("products", 1, 2)
	})
}

func TestPrimary_IsNotAskedAboutUnusablePositions(t *testing.T) {
	cfg := config()
	cfg.Primary = func(_ context.Context, query string) (bool, error) { return false, errors.New(query) }

	consumertest.Run(t, cfg, consumer.HandlerFunc(accept), func(k *consumertest.Kafka) {
		for i, pos := range []string{
			"", "0-1-100", "binlog.000003:157", "0/1'", "3e11fa47-71ca-11e1-9e33-c80aa9429562:1'",
		} {
			m := withCommit(changeInPartition1(i), 7)
			m.Pos = pos
			k.Publish(m)
		}

		k.Pass(time.Second)
		k.WantCommitted("products", 1, 5)
	})
}

func TestOvertake_EditIsHandledEarlyAndAgainInOrder(t *testing.T) {
	for overtake, early := range map[bool]int{true: 1, false: 0} {
		var h callRecorder
		cfg := config()
		cfg.Overtake, cfg.Concurrency = overtake, 1

		consumertest.Run(t, cfg, &h, func(k *consumertest.Kafka) {
			k.Publish(bulkChange(5000)...)
			foreign := changeInPartition1(9001)
			foreign.For = "another group"
			k.Publish(changeInPartition1(9000), foreign)

			k.Pass(100 * time.Millisecond)
			if h.timesHandled(9000) != early || h.timesHandled(4999) > 0 {
				t.Errorf("Overtake %t: got the edit %d times and the end of the bulk change %d times, want %d and 0",
					overtake, h.timesHandled(9000), h.timesHandled(4999), early)
			}
			k.WantCommitted("products", 1, 0)

			k.Pass(time.Minute)
			if h.timesHandled(9000) != early+1 || h.timesHandled(9001) > 0 || h.maxAtOnce != early+1 {
				t.Errorf("Overtake %t: got the edit %d times and %d calls at once, want %d of each",
					overtake, h.timesHandled(9000), h.maxAtOnce, early+1)
			}
			k.WantCommitted("products", 1, 5002)
		})
	}
}

func TestOvertake_NeverRunsBesideSameRowOrTruncate(t *testing.T) {
	var h callRecorder
	cfg := config()
	cfg.Overtake = true

	consumertest.Run(t, cfg, &h, func(k *consumertest.Kafka) {
		backlog := bulkChange(5000)
		backlog[1500] = kafkasync.Message{
			Topic:     "products",
			Partition: 1,
			Table:     "public.products",
			Op:        kafkasync.Truncated,
		}
		k.Publish(backlog...)

		for i := range 100 {
			k.Publish(changeInPartition1(i * 977 % 5000))
			k.Pass(20 * time.Millisecond)
		}

		k.Pass(time.Minute)
		if h.overlaps > 0 || h.maxAtOnce != 2 {
			t.Errorf("got %d overlaps and %d calls at once, want none and 2", h.overlaps, h.maxAtOnce)
		}
	})
}

func TestOvertake_EarlyCallWaitsForCommitAndIsNotRetried(t *testing.T) {
	h := callRecorder{fail: func(batch []kafkasync.Message) error {
		if len(batch) == 1 {
			return consumer.Failed(batch[0], errors.New("rejected"))
		}
		return nil
	}}

	var visible atomic.Bool
	cfg := config()
	cfg.Overtake, cfg.DeadLetters, cfg.Retries = true, "dead", 1
	cfg.Primary = func(context.Context, string) (bool, error) { return visible.Load(), nil }

	consumertest.Run(t, cfg, &h, func(k *consumertest.Kafka) {
		k.Publish(bulkChange(5500)...)
		k.Publish(withCommit(changeInPartition1(9000), 7))
		k.Pass(300 * time.Millisecond)
		if h.timesHandled(9000) > 0 {
			t.Error("got the edit handled, want it to wait until its commit is visible")
		}

		visible.Store(true)
		k.Pass(4 * time.Second)
		if h.timesHandled(9000) != 1 || len(k.DeadLetters()) > 0 || k.Status().Partitions[1].Failing != nil {
			t.Errorf("got %d calls, %d dead letters and %+v, want one call without consequences",
				h.timesHandled(9000), len(k.DeadLetters()), k.Status())
		}
	})
}

func TestTables_PassesEachMessageToHandlerOfItsTable(t *testing.T) {
	var products, brands callRecorder
	cfg := config()
	cfg.DeadLetters = "dead"

	tables := consumer.Tables{"public.products": &products, "public.brands": &brands}

	consumertest.Run(t, cfg, tables, func(k *consumertest.Kafka) {
		all := bulkChange(4)
		all[1].Table, all[2].Table = "public.brands", "public.other"
		k.Publish(all...)
		k.Pass(3 * time.Minute)

		got := fmt.Sprint(products.times, brands.times)
		if dead := k.DeadLetters(); got != "map[0:1 3:1] map[1:1]" || len(dead) != 1 ||
			!strings.Contains(dead[0].Headers["dead-error"], "public.other") {
			t.Errorf("got %s and the dead letters %v, want each row once, and the unknown table's as a dead letter",
				got, dead)
		}
	})
}

func TestOptions_InvalidOnesAreRefused(t *testing.T) {
	offsets := func(context.Context, string, int32) (consumer.StoredOffset, error) {
		return consumer.StoredOffset{}, nil
	}
	valid := consumer.Tables{"a": consumer.HandlerFunc(accept)}

	for want, tt := range map[string]struct {
		cfg consumer.Config
		h   consumer.Tables
	}{
		"Overtake and LoadOffset":  {consumer.Config{Overtake: true, LoadOffset: offsets}, valid},
		"Concurrency is -1":        {consumer.Config{Concurrency: -1}, valid},
		"Tables cannot be used":    {consumer.Config{LoadOffset: offsets}, valid},
		"Tables is empty":          {},
		"table a is nil":           {h: consumer.Tables{"a": nil}},
		"Sync.Load must be set":    {h: consumer.Tables{"a": consumer.Sync[int, int]{Table: "a"}}},
		"Sync.Table public.produc": {h: consumer.Tables{"a": new(badRows).sync()}},
	} {
		tt.cfg.Brokers, tt.cfg.Topics, tt.cfg.Name = []string{"127.0.0.1:1"}, []string{"a"}, "a"
		c, err := consumer.New(tt.cfg)
		if err == nil {
			err = c.Run(t.Context(), tt.h)
		}

		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
