package consumertest

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// offsetRecorder is a handler that notes the offsets of its messages.
type offsetRecorder struct{ offsets []int64 }

func (r *offsetRecorder) Handle(_ context.Context, batch []kafkasync.Message) error {
	for i := range batch {
		r.offsets = append(r.offsets, batch[i].Offset)
	}
	return nil
}

// expireWhileStopped stops the consumer, publishes 5 messages, deletes those before an offset, and
// starts the consumer again without offsets.
func (k *Kafka) expireWhileStopped(deleteBefore int64) {
	k.Stop()
	k.Publish(changes(5)...)
	k.Pass(time.Hour)

	k.broker.group().ExpireOffsets()
	k.DeleteBefore("products", 1, deleteBefore)

	k.stopped = false
	k.startConsumerOnBroker(k.broker, k.handler)
	k.Pass(time.Second)
}

func TestExpiredOffsets_WarnIfMessagesMayBeSkipped(t *testing.T) {
	bubbleStart := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

	for name, c := range map[string]struct {
		start        consumer.Start
		deleteBefore int64
		handled      []int64
		warnings     int
	}{
		"earliest, after the retention":  {consumer.Earliest(), 3, []int64{3, 4}, 1},
		"earliest, with all messages":    {consumer.Earliest(), 0, []int64{0, 1, 2, 3, 4}, 0},
		"latest, with all messages":      {consumer.Latest(), 0, nil, 1},
		"a time, after the retention":    {consumer.At(bubbleStart), 3, []int64{3, 4}, 1},
		"a time after the oldest record": {consumer.At(bubbleStart.Add(time.Minute)), 3, nil, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var logged strings.Builder
			var got offsetRecorder
			cfg := consumer.Config{
				Topics: []string{"products"},
				Name:   "indexer",
				Start:  c.start,
				Logger: slog.New(slog.NewTextHandler(&logged, nil)),
			}

			Run(t, cfg, &got, func(k *Kafka) {
				k.expireWhileStopped(c.deleteBefore)
				k.Restart() // with offsets
				k.Pass(time.Second)
			})

			if !slices.Equal(got.offsets, c.handled) {
				t.Errorf("got the offsets %d, want %d", got.offsets, c.handled)
			}

			log := logged.String()
			if strings.Count(log, "level=WARN") != c.warnings ||
				strings.Count(log, "kafkasync consumer rebuild indexer") != c.warnings {
				t.Errorf("got the log %q, want %d warnings that name the backfill", log, c.warnings)
			}
		})
	}
}

func TestExpiredOffsets_AreNoticedByProcessThatStayedUp(t *testing.T) {
	// cutOff publishes the offsets 3 to 7 while the process is out of its group.
	cutOff := func(k *Kafka, deleteBefore int64) {
		k.Publish(changes(3)...)
		k.Pass(time.Second)
		k.Lose("products", 1)

		k.Publish(changes(5)...)
		k.broker.group().ExpireOffsets()
		k.DeleteBefore("products", 1, deleteBefore)

		k.Assign("products", 1)
		k.Pass(time.Second)
	}
	cfg := consumer.Config{
		Topics: []string{"products"},
		Start:  consumer.Latest(),
		Logger: slog.New(slog.DiscardHandler),
	}

	var got offsetRecorder
	Run(t, cfg, &got, func(k *Kafka) { cutOff(k, 3) })
	if want := []int64{0, 1, 2, 3, 4, 5, 6, 7}; !slices.Equal(got.offsets, want) {
		t.Errorf("got the offsets %d, want %d", got.offsets, want)
	}

	Run(t, cfg, &got, func(k *Kafka) {
		cutOff(k, 5)
		if err := k.WantError(); err == nil ||
			!strings.Contains(err.Error(), "2 messages that this consumer has not read") {
			t.Errorf("got %v, want the number of lost messages", err)
		}
	})
}

func TestExpiredOffsets_AreGapOfGroupThatIsNeverNew(t *testing.T) {
	var gaps []consumer.Gap
	cfg := consumer.Config{Topics: []string{"products"}, Logger: slog.New(slog.DiscardHandler)}

	cfg.OnGap = func(_ context.Context, g consumer.Gap) error {
		gaps = append(gaps, g)
		return nil
	}

	Run(t, cfg.WithDelivery(group.Delivery{NeverNew: true}), &offsetRecorder{}, func(k *Kafka) {
		k.expireWhileStopped(3)
		k.WantCommitted("products", 1, 5)
	})

	if len(gaps) != 1 || gaps[0].Partition != 1 || gaps[0].From != 0 || gaps[0].To != 3 {
		t.Errorf("got the gaps %+v, want the offsets 0 to 3 of partition 1", gaps)
	}
}
