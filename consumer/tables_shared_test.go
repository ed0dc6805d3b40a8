package consumer_test

import (
	"log/slog"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

func TestSkipOthers_IgnoresOtherTableOnSharedTopic(t *testing.T) {
	v := newVersioned()
	v.putInStore(1, 0, "old")
	v.primary[2] = "new"
	handler := consumer.Tables{"public.products": v.sync()}.SkipOthers()

	log := &syncBuffer{}
	cfg := consumer.Config{Topics: []string{"shop"}, Logger: slog.New(slog.NewTextHandler(log, nil))}
	consumertest.Run(t, cfg, handler, func(k *consumertest.Kafka) {
		k.Publish(consumertest.Truncate("shop", "public.offers")...)
		k.Publish(k.Sweep("shop", "public.offers", "spring"))
		k.Publish(consumertest.Delete("shop", "public.offers", 1), consumertest.Change("shop", "public.products", 2))
		k.Pass(time.Second)

		if done := k.Committed("shop", 0) + k.Committed("shop", 1); done != 5 {
			t.Errorf("got %d messages done, want 5", done)
		}
	})

	if n := strings.Count(log.String(), "table=public.offers"); n != 1 {
		t.Errorf("got %d warnings about the other table, want 1:\n%s", n, log)
	}
	if want := map[int64]string{1: "old", 2: "new"}; !maps.Equal(v.rows, want) {
		t.Errorf("got %v, want %v", v.rows, want)
	}
}
