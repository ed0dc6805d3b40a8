package kafka

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// NeedsOnlyRows reports whether a rebuild gives the group all that its messages would. Its sweep
// stands in for the deletes.
func (t *GroupTopic) NeedsOnlyRows() bool {
	needsMore := func(r group.Report) bool { return !r.Sync || r.IgnoresSweeps }
	return len(t.Reports) > 0 && len(t.Reports) == len(t.Committed) && !t.AnyReport(needsMore)
}

// SkipBacklog moves a stopped group to the end of some topics. Each offset is committed together
// with its report of the skip, for which the nodes rebuild the group. No interruption can therefore
// leave a skip without a rebuild.
func SkipBacklog(ctx context.Context, cfg Config, name string, topics []string) error {
	groups := NewGroups(cfg)
	defer groups.Close()

	isOther := func(other string) bool { return other != name }
	listing, err := groups.Find(ctx, GroupQuery{Topics: slicesx.Set(topics), Expected: []string{name}, Skip: isOther})
	if err != nil {
		return err
	}
	if len(listing.Groups) == 0 {
		return fmt.Errorf("fetching the offsets of consumer %s: Kafka has returned none", name)
	}

	positions, err := listing.Groups[0].PositionsAfterSkip()
	if err != nil {
		return err
	}

	err = groups.groups.Commit(ctx, name, positions)
	switch {
	case rdkafka.IsFenced(err):
		return &kafkasync.Fault{
			What: "consumer " + name + " is running, so its offsets cannot be reset",
			Fix:  "stop all of the consumer's processes, and try again",
			Err:  err,
		}
	case err != nil:
		return fmt.Errorf("committing the offsets of consumer %s: %w", name, err)
	}
	return nil
}

// PositionsAfterSkip returns what SkipBacklog commits. It omits a partition without a commit, which
// has no report to extend.
func (g *Group) PositionsAfterSkip() (positions []rdkafka.Position, _ error) {
	for i := range g.Topics {
		t := &g.Topics[i]
		switch {
		case t.Outdated:
			return nil, fmt.Errorf("a partition of topic %s has no leader", t.Topic)
		case !t.NeedsOnlyRows(): // the status that has allowed the skip is some seconds old
			return nil, fmt.Errorf("consumer %s no longer reads %s with a Sync that has Stale, so it needs its messages", g.Name, t.Topic)
		}

		for partition, report := range t.Reports {
			if end := t.Ends[partition]; t.Committed[partition] < end {
				report.SkippedTo = end
				report.Blocked = false
				positions = append(positions, rdkafka.Position{Topic: t.Topic, Partition: partition, Offset: end, Metadata: report.String()})
			}
		}
	}
	return positions, nil
}
