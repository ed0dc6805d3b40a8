package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// reconnectTimeout is how long a client gets to reach a coordinator that is known to be up.
const reconnectTimeout = 5 * time.Second

// ErrCoordinatorMoved tells a member to rejoin its group with a new client.
var ErrCoordinatorMoved = errors.New("this consumer's Kafka client cannot reach the group coordinator, which may have a new address")

// CheckCoordinator returns ErrCoordinatorMoved if a new client reaches the group's coordinator, and
// this member's client then does not. topic is any of the member's topics.
//
// librdkafka 2.15 copies the coordinator's address only when the coordinator's broker ID changes
// (rd_kafka_cgrp_coord_update). If a broker moves and keeps its ID, fetches follow the broker, but
// heartbeats and commits go to the old address until the client is replaced.
func (k *Kafka) CheckCoordinator(ctx context.Context, topic string) error {
	// During a rebalance, a healthy member's requests queue behind its JoinGroup.
	if described, err := k.describeWithNewClient(ctx); err == nil && !described.Rebalancing {
		_, err := k.Committed(ctx, []rdkafka.Position{{Topic: topic}}, reconnectTimeout)
		if rdkafka.IsUnreachable(err) || rdkafka.IsCode(err, ck.ErrTimedOutQueue, ck.ErrWaitCoord) {
			return ErrCoordinatorMoved
		}
	}
	return nil
}

func (k *Kafka) describeWithNewClient(ctx context.Context) (rdkafka.GroupDescription, error) {
	admin, err := rdkafka.NewGroupAdmin(k.properties, k.token)
	if err != nil {
		return rdkafka.GroupDescription{}, err
	}
	defer admin.Close()

	described, err := admin.Describe(ctx, k.name)
	if err != nil {
		return described, fmt.Errorf("listing the members of group %s: %w", k.name, err)
	}
	return described, nil
}
