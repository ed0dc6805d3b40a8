package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Groups inspects consumer groups. Its clients stay open between calls, until a request gets no
// answer. It is not safe for concurrent use.
type Groups struct {
	cfg    Config
	groups *rdkafka.GroupAdmin // nil while the clients are closed
	admin  *rdkafka.Admin
	// known holds each partition's last known start and end offsets. They remain valid while a
	// partition is leaderless, because nothing can be written to it.
	known map[rdkafka.PartitionKey]rdkafka.PartitionOffsets
	scan  groupScan
	newer newerGroups
}

// NewGroups returns a Groups that connects on first use.
func NewGroups(cfg Config) *Groups {
	return &Groups{cfg: cfg, known: map[rdkafka.PartitionKey]rdkafka.PartitionOffsets{}}
}

// Close closes the clients. The next call opens new ones.
func (g *Groups) Close() {
	if g.groups == nil {
		return
	}

	g.groups.Close()
	g.newer.close()
	rdkafka.CloseWithTimeout(g.admin.Close)
	g.groups = nil
	g.admin = nil
}

// closeUnlessAnswered closes the clients if new ones might do better. A refusal would only recur.
func (g *Groups) closeUnlessAnswered(err error) {
	if !rdkafka.IsConclusive(err) {
		g.Close()
	}
}

func (g *Groups) open() error {
	if g.groups != nil {
		return nil
	}

	properties := rdkafka.DefaultProperties("kafkasync")
	maps.Copy(properties, g.cfg.Properties)
	properties["bootstrap.servers"] = g.cfg.bootstrapServers()
	properties["group.id"] = "kafkasync"

	groups, err := rdkafka.NewGroupAdmin(properties, g.cfg.Token)
	if err != nil {
		return err
	}
	admin, err := g.cfg.openAdmin()
	if err != nil {
		groups.Close()
		return err
	}

	g.groups = groups
	g.admin = admin
	g.newer.open(g.cfg)
	return nil
}

// Topics returns the topics for which a group has committed offsets, sorted by name. A group that
// does not exist has none.
func (g *Groups) Topics(ctx context.Context, group string) ([]string, error) {
	if err := g.open(); err != nil {
		return nil, err
	}

	committed, err := g.groups.CommittedWithMetadata(ctx, group)
	if err != nil && !rdkafka.IsCode(err, ck.ErrGroupIDNotFound) {
		g.closeUnlessAnswered(err)
		return nil, fmt.Errorf("fetching the offsets of group %s: %w", group, err)
	}

	topics := map[string]bool{}
	for p := range committed {
		topics[p.Topic] = true
	}
	return slices.Sorted(maps.Keys(topics)), nil
}

// Delete deletes a group and its offsets. It returns nil if the group does not exist, and an error
// if the group has members.
func (g *Groups) Delete(ctx context.Context, group string) error {
	if err := g.open(); err != nil {
		return err
	}
	if err := g.groups.Delete(ctx, group); err != nil && !rdkafka.IsCode(err, ck.ErrGroupIDNotFound) {
		g.closeUnlessAnswered(err)
		return fmt.Errorf("deleting group %s: %w", group, err)
	}
	return nil
}
