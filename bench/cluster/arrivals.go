package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/consumer"
)

// arrivals records the messages of the rows that follow the ID base. The slices are indexed by row,
// and hold Unix nanoseconds. They may be read once the reader has stopped.
type arrivals struct {
	base     int
	seen     []int64 // when the consumer got the instant message
	appended []int64 // when the broker got it
	repeated []int64 // when the broker got the delay message

	instant, delayed atomic.Int64 // how many rows have each message
}

func newArrivals(base, rows int) *arrivals {
	return &arrivals{
		base:     base,
		seen:     make([]int64, rows),
		appended: make([]int64, rows),
		repeated: make([]int64, rows),
	}
}

// record notes the first message of each kind about a row. All messages of a row are in one
// partition, so partitions may be recorded concurrently.
func (a *arrivals) record(key []byte, isDelayed bool, appended, now time.Time) {
	id, _ := strconv.Atoi(strings.Trim(string(key), `{"id:}`)) // Debezium's key is {"id":1}
	i := id - a.base - 1

	switch {
	case i < 0 || i >= len(a.seen):
	case a.seen[i] == 0:
		a.seen[i] = now.UnixNano()
		a.appended[i] = appended.UnixNano()
		a.instant.Add(1)
	case isDelayed && a.repeated[i] == 0:
		a.repeated[i] = appended.UnixNano()
		a.delayed.Add(1)
	}
}

// lateness says how many milliseconds after their due time delay messages reached the broker.
type lateness struct {
	messages         int
	least, p99, most float64
}

// lateness summarizes the delay messages that have come for the rows in [from, to).
func (a *arrivals) lateness(from, to int, delay time.Duration) lateness {
	var late []time.Duration
	for i := from; i < to; i++ {
		if a.repeated[i] != 0 {
			late = append(late, time.Duration(a.repeated[i]-a.appended[i])-delay)
		}
	}
	if len(late) == 0 {
		return lateness{}
	}

	return lateness{
		messages: len(late),
		least:    report.PercentileMillis(late, 0),
		p99:      report.PercentileMillis(late, 99),
		most:     report.PercentileMillis(late, 100),
	}
}

// readWithFranz records the messages that follow the offsets, until stop is called.
func (a *arrivals) readWithFranz(ctx context.Context, brokers []string, from rig.Offsets) (stop func(), err error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumePartitions(from), kgo.FetchMaxWait(500*time.Millisecond))
	if err != nil {
		return nil, fmt.Errorf("opening a consumer: %w", err)
	}

	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	reading.Go(func() {
		defer client.Close()
		for ctx.Err() == nil {
			fetches := client.PollFetches(ctx)
			now := time.Now()
			fetches.EachRecord(func(r *kgo.Record) {
				isDelayed := slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == "delayed" })
				a.record(r.Key, isDelayed, r.Timestamp, now)
			})
		}
	})

	return func() {
		cancel()
		reading.Wait()
	}, nil
}

// readWithLibrary records new messages through package consumer with its default settings, until
// stop is called.
func (a *arrivals) readWithLibrary(ctx context.Context, brokers, topics []string) (stop func(), err error) {
	cfg := consumer.Config{
		Brokers: brokers,
		Topics:  topics,
		Name:    fmt.Sprint("library", a.base),
		Start:   consumer.Latest(),
		Logger:  slog.New(slog.DiscardHandler),
	}

	_, stop, err = rig.Consume(ctx, cfg, consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		now := time.Now()
		for i := range batch {
			a.record(batch[i].Key, false, now, now)
		}
		return nil
	}))
	return stop, err
}
