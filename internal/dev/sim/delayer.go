package sim

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/sink"
)

// newDelayer returns the real delayer of a host, on this Kafka.
func (k *Kafka) newDelayer(cfg delayer.Config, host *Host) (*delayer.Delayer, error) {
	cfg.OpenSink = func(ctx context.Context) (sink.Sink, error) {
		cfg.Clock.ObserveBrokerTime(time.Now()) // the simulation has one clock
		return k.OpenSink(ctx, host)
	}

	return delayer.NewOn(cfg, func(partitions int) (delayer.GroupClient, error) {
		joined := k.Topics.Group(delayer.ConsumerGroupName(cfg.Name, cfg.Delay))
		return delayerMember{simMember{joined.Join(partitions, func(string) error { return host.alive() }), host.alive}}, nil
	})
}

type delayerMember struct{ simMember }

func (delayerMember) SetFetchMode(group.FetchMode) {}
