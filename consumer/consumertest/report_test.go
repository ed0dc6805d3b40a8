package consumertest

import (
	"context"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// report returns what the consumer has committed with the offset of a partition of products.
func (k *Kafka) report(partition int32) group.Report {
	report, _ := group.ParseReport(k.broker.group().CommittedMetadata("products", partition))
	return report
}

func TestReport_SaysWhetherSweepsAreIgnored(t *testing.T) {
	sweeping := new(mirror).sync()
	keeping := sweeping
	keeping.Table = "public.brands"
	keeping.Stale = nil
	keeping.KeepStale = true

	for name, tt := range map[string]struct {
		handler consumer.Handler
		want    bool
	}{
		"with Stale":       {sweeping, false},
		"with KeepStale":   {keeping, true},
		"one of many":      {consumer.Pipelines{"a": consumer.Tables{"public.products": sweeping, "public.brands": keeping}}, true},
		"a custom handler": {&offsetRecorder{}, false},
	} {
		Run(t, products("dead"), tt.handler, func(k *Kafka) {
			k.Pass(time.Second)
			if got := k.report(0); got.IgnoresSweeps != tt.want || got.DeadLetters != "dead" {
				t.Errorf("%s: got %+v, want IgnoresSweeps %t, and the dead-letter topic", name, got, tt.want)
			}
		})
	}
}

func TestReport_SaysThatNewSyncLacksOldMessages(t *testing.T) {
	sync := new(mirror).sync()
	mixed := consumer.Tables{"public.products": sync, "public.orders": &offsetRecorder{}}

	for name, tt := range map[string]struct {
		handler      consumer.Handler
		cfg          consumer.Config
		deleteBefore int64
		want         int64
	}{
		"after the retention":      {sync, consumer.Config{}, 3, 3},
		"with all messages":        {sync, consumer.Config{}, 0, 0},
		"from the end":             {sync, consumer.Config{Start: consumer.Latest()}, 3, 0},
		"from a time":              {sync, consumer.Config{Start: consumer.At(time.Unix(1, 0))}, 3, 0},
		"under a generated name":   {sync, consumer.Config{Name: "cache-7d9f8b6c54-x2x4z"}, 3, 0},
		"beside a custom handler":  {mixed, consumer.Config{}, 3, 0},
		"a custom handler instead": {&offsetRecorder{}, consumer.Config{}, 3, 0},
	} {
		tt.cfg.Topics = []string{"products"}
		Run(t, tt.cfg, tt.handler, func(k *Kafka) {
			k.expireWhileStopped(tt.deleteBefore)
			k.Restart()
			k.Publish(row(1))
			k.Pass(time.Second)

			if got := k.report(1).NewAt; got != tt.want {
				t.Errorf("%s: got the start %d, want %d", name, got, tt.want)
			}
		})
	}
}

// loseUnread publishes the offsets 0 to 4 while another process has the partition, and deletes 3.
func (k *Kafka) loseUnread() {
	k.Revoke("products", 1)
	k.Pass(time.Second)
	k.Publish(changes(5)...)
	k.DeleteBefore("products", 1, 3)

	k.Assign("products", 1)
	k.Pass(time.Second)
}

func TestSync_ResumesAfterLossAndReportsIt(t *testing.T) {
	m := &mirror{}
	Run(t, products(""), m.sync(), func(k *Kafka) {
		k.loseUnread()
		k.Restart()
		k.Pass(time.Second)

		k.WantCommitted("products", 1, 5)
		if got := k.report(1).LostTo; got != 3 || len(m.stored) != 2 {
			t.Errorf("got a loss up to %d and %d rows, want 3 and 2", got, len(m.stored))
		}
	})
}

func TestSync_LeavesLossToOnGap(t *testing.T) {
	cfg := products("")
	cfg.OnGap = func(context.Context, consumer.Gap) error { return nil }

	Run(t, cfg, new(mirror).sync(), func(k *Kafka) {
		k.loseUnread()
		k.WantCommitted("products", 1, 5)
		if got := k.report(1).LostTo; got != 0 {
			t.Errorf("got a loss up to %d, want none", got)
		}
	})
}

// The nodes would never rebuild it.
func TestSync_WithGeneratedNameStopsAtLoss(t *testing.T) {
	cfg := products("")
	cfg.Name = "cache-7d9f8b6c54-x2x4z"

	Run(t, cfg, new(mirror).sync(), func(k *Kafka) {
		k.loseUnread()
		if err := k.WantError(); err == nil || !strings.Contains(err.Error(), "3 messages that this consumer has not read") {
			t.Errorf("got %v, want the number of lost messages", err)
		}
	})
}

func TestReport_SaysThatDeadLettersAreDenied(t *testing.T) {
	m := &mirror{refused: []int{13, 14}}
	Run(t, products("dead"), m.sync(), func(k *Kafka) {
		k.broker.scanner.Refuse(ck.NewError(ck.ErrTopicAuthorizationFailed, "", false))
		k.Publish(row(13))
		k.Restart()
		k.Publish(row(14), row(15))
		k.Pass(time.Second)

		k.wantOpen("13", "14")
		if !k.report(1).LettersDenied {
			t.Errorf("got %+v, want the refusal", k.report(1))
		}

		k.broker.scanner.Refuse(nil)
		k.Pass(2 * time.Minute)
		m.refused = nil
		k.Publish(row(13))

		k.wantOpen("14")
		if k.report(1).LettersDenied {
			t.Errorf("got %+v, want no refusal", k.report(1))
		}
	})
}
