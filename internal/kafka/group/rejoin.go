package group

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// LostBrokerDetector detects that a member's client has permanently lost its brokers. librdkafka
// may keep using the old address of a coordinator that has moved, and only a new client finds the
// new address.
type LostBrokerDetector struct{ unanswered int }

// unansweredPolls is how many offset requests in a row must fail before the member's Kafka client
// is suspected of having lost its brokers. Each request takes up to ten seconds.
const unansweredPolls = 3

// Check must be called after each periodic request for the group's offsets, with that request's
// error or nil. It returns an error if the member's Kafka client keeps failing although Kafka is
// up. The caller must then rejoin the group with a new client.
func (d *LostBrokerDetector) Check(ctx context.Context, member PartitionOwnership, polled error) error {
	if !errors.Is(polled, rdkafka.ErrFetchCommitted) {
		d.unanswered = 0
		return nil
	}

	d.unanswered++
	if d.unanswered < unansweredPolls {
		return nil
	}

	// Test whether Kafka is up. ExcludePartitionsOfOthers serves as the probe, because it contacts
	// the group coordinator through a newly created client. If the probe succeeds, the fault lies
	// with the client whose requests have been failing.
	if _, err := member.ExcludePartitionsOfOthers(ctx, nil); err == nil {
		return errors.New("this consumer's Kafka client has lost its broker connections, " +
			"although Kafka responds to other clients; the consumer will rejoin its group")
	}
	return nil
}

// ErrTooManyPartitions tells a member to rejoin its group with a new client. librdkafka's prefetch
// size per partition is fixed when the client is created, so the old client would use too much
// memory for the additional partitions.
var ErrTooManyPartitions = errors.New("the consumer has been assigned many more partitions, " +
	"and will rejoin its group to resize its fetch buffers")

// maxPartitionGrowth is the factor by which a member's partition count may exceed the count that
// its prefetch buffers were sized for.
const maxPartitionGrowth = 4

// CheckPartitionGrowth returns ErrTooManyPartitions if the member now has far more
// partitions than its prefetch buffers were sized for when it joined.
func CheckPartitionGrowth(member Subscriber, assigned int) error {
	if assigned > maxPartitionGrowth*member.ExpectedPartitionCount() {
		return ErrTooManyPartitions
	}
	return nil
}
