package setup

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestConsumerGroups_HaveDelayersSessionTimeout(t *testing.T) {
	cfg := &config.Config{
		Name: "shop", Kafka: kafka.Config{Properties: map[string]string{"session.timeout.ms": "45000"}},
	}

	got := consumerGroups(cfg, []kafka.Topic{{Name: "products", Delay: time.Second}})

	if len(got) != 1 || got[0].Name != "shop-delayer-1000" || got[0].SessionTimeout != 45*time.Second {
		t.Errorf("got %+v, want the delayer's group with a session of 45s", got)
	}
}

func TestDelayerFindings_RepeatEachErrorOnce(t *testing.T) {
	full := api.LastErrorOf(&kafkasync.Fault{What: "the group is full", Fix: "raise group.max.size"})
	running := &api.Status{
		Delays: []api.Delay{{Topic: "a", LastError: full}, {Topic: "b", LastError: full}, {Topic: "c"}},
	}

	got := delayerFindings(running)

	if len(got) != 1 || got[0].ID != "K12" || got[0].Fix != "raise group.max.size" {
		t.Errorf("got %+v, want one K12 with the fix", got)
	}
}
