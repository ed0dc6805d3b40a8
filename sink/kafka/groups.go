package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Group is a consumer group that has committed offsets for some of the requested topics.
type Group struct {
	Name    string
	Running bool // whether it has members
	Topics  []GroupTopic
}

// GroupTopic is a group's progress in one topic.
type GroupTopic struct {
	Topic  string
	Done   int64 // sum of the committed offsets
	Behind int64 // lag in messages
	// Next and Ends hold, by partition, the group's next offset and the end offset.
	Next, Ends map[int32]int64
	Metadata   string // committed with the offset of one of the partitions
}

const (
	maxGroups        = 1000
	groupConcurrency = 8
)

// Groups inspects consumer groups. Its clients stay open between calls, until a call fails. It is
// not safe for concurrent use.
type Groups struct {
	cfg    Config
	groups *rdkafka.GroupAdmin // nil while the clients are closed
	admin  *rdkafka.Admin
	// known holds each partition's last known start and end offsets. They remain valid while a
	// partition is leaderless, because nothing can be written to it.
	known map[rdkafka.PartitionKey]rdkafka.PartitionOffsets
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
	rdkafka.CloseWithTimeout(g.admin.Close)
	g.groups = nil
	g.admin = nil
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
	return nil
}

// Find returns the consumer groups that read at least one of the topics, sorted by name. It omits
// groups for which skip returns true, and groups that this client may not describe. It inspects at
// most the first thousand groups.
func (g *Groups) Find(ctx context.Context, topics map[string]bool, skip func(group string) bool) ([]Group, error) {
	if err := g.open(); err != nil {
		return nil, err
	}
	found, err := g.find(ctx, topics, skip)
	if err != nil {
		g.Close()
	}
	return found, err
}

// Topics returns the topics for which a group has committed offsets, sorted by name. A group that
// does not exist has none.
func (g *Groups) Topics(ctx context.Context, group string) ([]string, error) {
	if err := g.open(); err != nil {
		return nil, err
	}

	committed, err := g.groups.CommittedWithMetadata(ctx, group)
	if err != nil && !rdkafka.IsCode(err, ck.ErrGroupIDNotFound) {
		g.Close()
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
		g.Close()
		return fmt.Errorf("deleting group %s: %w", group, err)
	}
	return nil
}

func (g *Groups) find(ctx context.Context, topics map[string]bool, skip func(group string) bool) ([]Group, error) {
	listed, err := g.groups.List(ctx)
	if err != nil {
		return nil, fmt.Errorf("listing consumer groups: %w", err)
	}

	groups := slices.DeleteFunc(listed, func(g rdkafka.GroupListing) bool { return skip(g.Name) })
	groups = groups[:min(len(groups), maxGroups)]

	committed, err := fetchCommittedOffsets(ctx, g.groups, groups, topics)
	if err != nil {
		return nil, err
	}
	return g.computeLags(ctx, groups, committed)
}

// fetchCommittedOffsets returns the offsets that each of the groups has committed for partitions of
// the topics.
func fetchCommittedOffsets(
	ctx context.Context, admin *rdkafka.GroupAdmin, groups []rdkafka.GroupListing, topics map[string]bool,
) ([]map[rdkafka.PartitionKey]rdkafka.Position, error) {
	all := make([]map[rdkafka.PartitionKey]rdkafka.Position, len(groups))
	errs := make([]error, len(groups))
	slots := make(chan struct{}, groupConcurrency)
	var wg sync.WaitGroup

	for i := range groups {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			all[i], errs[i] = admin.CommittedWithMetadata(ctx, groups[i].Name)
			maps.DeleteFunc(all[i], func(p rdkafka.PartitionKey, _ rdkafka.Position) bool { return !topics[p.Topic] })
			if rdkafka.IsCode(errs[i], ck.ErrGroupAuthorizationFailed, ck.ErrGroupIDNotFound) {
				errs[i] = nil
			}
		})
	}
	wg.Wait()

	for i, err := range errs {
		if err != nil {
			return nil, fmt.Errorf("fetching the offsets of group %s: %w", groups[i].Name, err)
		}
	}
	return all, nil
}

// computeLags returns each group's lag: the end offsets minus the committed offsets. Once a group
// has committed an offset in a topic, all partitions of that topic count, as in `kafkasync consumer
// lag`. A partition without a commit counts from its oldest available record.
func (g *Groups) computeLags(
	ctx context.Context, groups []rdkafka.GroupListing, committed []map[rdkafka.PartitionKey]rdkafka.Position,
) ([]Group, error) {
	var names []string
	for _, of := range committed {
		for p := range of {
			names = append(names, p.Topic)
		}
	}
	slices.Sort(names)

	offsets := &rdkafka.Offsets{Admin: g.admin, KeepLeaderless: true}
	partitions, err := offsets.ListPartitions(ctx, slices.Compact(names))
	if err != nil || len(partitions) == 0 {
		return nil, err
	}
	if err := offsets.FetchStartAndEndOffsets(ctx, partitions); err != nil {
		return nil, err
	}

	for i := range partitions {
		p := &partitions[i]
		if at := p.Key(); p.Leaderless {
			p.Begin = g.known[at].Begin
			p.End = g.known[at].End
		} else {
			g.known[at] = *p
		}
	}

	var found []Group
	for i, listed := range groups {
		topics := map[string]*GroupTopic{}
		for p, at := range committed[i] {
			topics[p.Topic] = &GroupTopic{Topic: p.Topic, Next: map[int32]int64{}, Ends: map[int32]int64{}, Metadata: at.Metadata}
		}

		for _, p := range partitions {
			if t := topics[p.Topic]; t != nil {
				done := committed[i][p.Key()].Offset // 0 if the group has not committed this partition
				t.Done += done
				t.Next[p.Number] = max(done, p.Begin)
				t.Ends[p.Number] = p.End
				t.Behind += max(0, p.End-t.Next[p.Number])
			}
		}
		if len(topics) == 0 {
			continue
		}

		one := Group{Name: listed.Name, Running: listed.Running}
		for _, t := range topics {
			one.Topics = append(one.Topics, *t)
		}
		slices.SortFunc(one.Topics, func(a, b GroupTopic) int { return strings.Compare(a.Topic, b.Topic) })
		found = append(found, one)
	}
	return found, nil
}
