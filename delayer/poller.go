package delayer

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const pollInterval = 2 * time.Second

// offsetPoller fetches the whole group's offsets every pollInterval, so that every node can report
// the backlog, including that of partitions owned by other nodes.
type offsetPoller struct {
	cfg     Config
	offsets GroupClient
	files   rdkafka.CredentialFiles // certificate files as of the clients' creation
	status  *Status
	results chan<- offsetPoll
	wake    func()
	ends    map[rdkafka.PartitionKey]int64 // end offsets, as of the last offset poll

	progress    map[rdkafka.PartitionKey]progress
	lostBrokers group.LostBrokerDetector
	slowPolls   int // how often in a row the group's coordinator has not responded
}

// run polls the offsets until ctx ends. A failed poll is only shown in the status; it does not make
// the member leave the group.
func (o *offsetPoller) run(ctx context.Context) {
	for more := true; more; more = wait.For(ctx, wait.ClockAlignedPause(pollInterval)) {
		o.pollOffsets(ctx)
	}
}

// pollOffsets fetches the committed and end offsets of all partitions once. It updates the backlog
// in Status, and sends the offsets to the groupMember's goroutine.
func (o *offsetPoller) pollOffsets(ctx context.Context) {
	known, _ := o.cfg.Pairs()
	pairs := topicsWithDelay(known, o.cfg.Delay)
	topics := slices.Sorted(maps.Keys(pairs))

	partitions, err := o.offsets.FetchOffsets(ctx, topics)
	if ctx.Err() != nil {
		return
	}

	// An ordinary rebalance, as at the start of a cluster, can outlast one poll.
	o.slowPolls = countWhile(rdkafka.IsSlowCoordinator(err), o.slowPolls)
	if err != nil {
		if o.slowPolls != 1 {
			o.status.setPollError(o.cfg.explainKafkaError(err))
		}
		o.stopMemberIfClientUnusable(ctx, err)
		return
	}
	o.lostBrokers = group.LostBrokerDetector{}

	backlogs := make(map[string]Counts, len(topics))
	for _, topic := range topics {
		backlogs[topic] = Counts{Settled: true}
	}

	ends := make(map[rdkafka.PartitionKey]int64, len(partitions))
	for _, p := range partitions {
		b := backlogs[p.Topic]
		key := p.Key()
		before, inspected := o.ends[key]
		b.Settled = b.Settled && inspected && p.Committed >= before && !hasMessageToResend(p) && !p.Leaderless
		if !p.Leaderless {
			ends[key] = p.End
		}

		if p.Committed < p.End { // End was fetched first, so the group may have passed it
			b.Waiting += max(0, p.End-chooseStartOffset(p, pairs[p.Topic], false).offset)
		}
		if n, ok := parseCommitMeta(p.Note); ok && p.Committed >= 0 && n.id == p.ID && n.next != 0 {
			b.NextDue = timex.EarlierKnown(b.NextDue, time.UnixMilli(n.next))
		}
		backlogs[p.Topic] = b
	}

	now := time.UnixMilli(o.cfg.Clock.readNodeAndBrokerTime().broker)
	for topic, b := range backlogs {
		if !b.NextDue.IsZero() {
			b.Overdue = now.Sub(b.NextDue) // negative if the next message is not due yet
			backlogs[topic] = b
		}
	}

	unclaimed := o.findStalledPartitions(ctx, partitions)
	o.ends = ends
	o.status.setPollResult(backlogs, o.cfg.leaderlessFault(partitions))
	o.send(offsetPoll{partitions: partitions, unclaimed: unclaimed})
}

// hasMessageToResend reports whether the commit metadata shows that the partition's owner has a
// message that is still to be resent.
func hasMessageToResend(p group.Partition) bool {
	n, ok := parseCommitMeta(p.Note)
	return ok && n.id == p.ID && n.next != 0
}

// stopMemberIfClientUnusable ends the consumer group session if only a new connection to Kafka can
// fix err. There are two such cases. The TLS certificate files may have been renewed, and
// librdkafka does not reload them. Or the Kafka consumer may have permanently lost its brokers,
// although a separate admin client still reaches them.
func (o *offsetPoller) stopMemberIfClientUnusable(ctx context.Context, err error) {
	if renewed := o.files.CheckUnchanged(o.cfg.explainKafkaError(err)); renewed != nil {
		o.send(offsetPoll{stopErr: renewed})
		return
	}
	if lost := o.lostBrokers.Check(ctx, o.offsets, err); lost != nil {
		o.send(offsetPoll{stopErr: lost})
	}
}

func (o *offsetPoller) send(result offsetPoll) {
	select {
	case o.results <- result:
		o.wake()
	default: // the member has not received the last result; it gets the next one, and an error recurs
	}
}

// progress is a partition's commit state as of the last offset poll.
type progress struct {
	committed int64
	metadata  string
	polls     int // consecutive polls with pending records and an unchanged commit
}

// findStalledPartitions returns the partitions whose commits have made no progress for
// stallPolls polls, except those that are assigned to another member.
func (o *offsetPoller) findStalledPartitions(ctx context.Context, partitions []group.Partition) []rdkafka.Position {
	now := o.cfg.Clock.readNodeAndBrokerTime().broker
	found := make(map[rdkafka.PartitionKey]progress, len(partitions))

	var stalled []rdkafka.Position
	for i := range partitions {
		p := &partitions[i]
		key := p.Key()
		last := o.progress[key]
		one := progress{committed: p.Committed, metadata: p.Note}
		n, _ := parseCommitMeta(p.Note)
		if !p.Leaderless && p.Committed < o.ends[key] && n.next <= now && last.committed == one.committed && last.metadata == one.metadata {
			one.polls = last.polls + 1
		}

		found[key] = one
		if one.polls >= stallPolls {
			stalled = append(stalled, key.At(p.Committed))
		}
	}

	o.progress = found
	if len(stalled) == 0 {
		return nil
	}

	left, err := o.offsets.ExcludePartitionsOfOthers(ctx, stalled)
	if err != nil {
		o.cfg.Logger.DebugContext(ctx, "cannot determine which group members own the stalled partitions", "err", err)
	}
	return left
}
