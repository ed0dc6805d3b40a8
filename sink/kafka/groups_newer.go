package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

// Kafka 4 has two types of group that librdkafka does not list. A streams group commits offsets as
// a consumer group does. A share group acknowledges single records, so only its topics are of use.
const (
	streamsType = "streams"
	shareType   = "share"
)

// newerGroupsTimeout leaves most of a poll to the consumer groups.
const newerGroupsTimeout = time.Second

// newerGroups finds the streams and share groups, with franz-go.
type newerGroups struct {
	client *kgo.Client // nil if kafka.config has a property that only librdkafka supports

	// As of the last answer.
	streams     []rdkafka.GroupListing
	shareTopics map[string]bool
}

func (n *newerGroups) open(cfg Config) {
	translated, err := wide.Translate(cfg.Brokers, cfg.Properties, cfg.Token)
	if err != nil {
		return
	}

	// An older broker would ignore the filter by type, and list all its groups a second time.
	const withTypes = 5
	required := new(kversion.Versions)
	required.SetMaxKeyVersion(kmsg.ListGroups.Int16(), withTypes)

	n.client, _ = translated.NewClient(kgo.MaxVersions(kversion.Stable()), kgo.MinVersions(required)) // Translate has validated the rest
}

func (n *newerGroups) close() {
	if n.client != nil {
		rdkafka.CloseWithTimeout(n.client.Close)
		n.client = nil
	}
}

// refresh keeps the last answer after an error, which is normal on brokers before 3.8.
func (n *newerGroups) refresh(ctx context.Context) error {
	if n.client == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, newerGroupsTimeout)
	defer cancel()

	request := kmsg.NewPtrListGroupsRequest()
	request.TypesFilter = []string{streamsType, shareType}
	listed, err := request.RequestWith(ctx, n.client)
	if err != nil {
		return fmt.Errorf("listing streams and share groups: %w", err)
	}

	n.streams = nil
	var shares []string
	for _, g := range listed.Groups {
		switch strings.ToLower(g.GroupType) {
		case streamsType:
			n.streams = append(n.streams, rdkafka.GroupListing{Name: g.Group, Running: g.GroupState != "Empty" && g.GroupState != "Dead"})
		case shareType:
			shares = append(shares, g.Group)
		}
	}
	return n.refreshShareTopics(ctx, shares)
}

func (n *newerGroups) refreshShareTopics(ctx context.Context, groups []string) error {
	if len(groups) == 0 {
		n.shareTopics = nil
		return nil
	}

	request := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	for _, group := range groups {
		request.Groups = append(request.Groups, kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: group})
	}
	described, err := request.RequestWith(ctx, n.client)
	if err != nil {
		return fmt.Errorf("fetching the topics of share groups: %w", err)
	}

	n.shareTopics = map[string]bool{}
	for _, g := range described.Groups {
		for _, t := range g.Topics {
			n.shareTopics[t.Topic] = true
		}
	}
	return nil
}

// withStreams returns a sorted listing with the streams groups.
func (n *newerGroups) withStreams(listed []rdkafka.GroupListing) []rdkafka.GroupListing {
	all := slices.Concat(listed, n.streams)
	slices.SortStableFunc(all, func(a, b rdkafka.GroupListing) int { return cmp.Compare(a.Name, b.Name) })

	// A group without members can have changed its type since the last answer.
	return slices.CompactFunc(all, func(a, b rdkafka.GroupListing) bool { return a.Name == b.Name })
}
