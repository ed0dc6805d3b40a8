package kafka

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

func (a *topicAdmin) checkReplicas(t Topic, described ck.TopicDescription, settings map[string]string, brokers int) []kafkasync.Finding {
	replicas := brokers
	for _, p := range described.Partitions {
		replicas = min(replicas, len(p.Replicas))
	}

	// An unparsable value counts as 0.
	inSync, _ := strconv.Atoi(settings["min.insync.replicas"])

	replicaCount := human.PluralizeWithoutCommas(replicas, "replica")
	warn := func(what, why, fix string) []kafkasync.Finding {
		return []kafkasync.Finding{finding.Warning(finding.TopicDurability, what, why, fix)}
	}

	switch {
	case inSync > replicas:
		return warn(fmt.Sprintf("the topic %s has min.insync.replicas=%d with %s", t.Name, inSync, replicaCount),
			"Kafka before 3.7 rejects all messages for the topic; with later versions, "+
				"publishing is blocked whenever a broker with one of the replicas is down",
			a.formatAlterTopicCommand(t.Name, fmt.Sprintf("min.insync.replicas=%d", max(1, replicas-1))))
	case replicas == 1 && brokers == 1:
		return warn(fmt.Sprintf("the topic %s has a single replica, on the cluster's only broker", t.Name),
			"the topic's messages are lost if that broker's disk fails", "run three brokers in production")
	case replicas < min(3, brokers):
		return warn(fmt.Sprintf("the topic %s has only %s, although the cluster has %d brokers", t.Name, replicaCount, brokers),
			"messages may be lost if the disks of the brokers that hold the replicas fail",
			"raise the topic's replication factor with kafka-reassign-partitions.sh; new topics get three replicas unless kafka.topics.replication is set")
	case inSync < 2:
		return warn(fmt.Sprintf("the topic %s has min.insync.replicas=%d", t.Name, inSync),
			"a message may be acknowledged by a single broker, and lost if that broker fails",
			a.formatAlterTopicCommand(t.Name, "min.insync.replicas=2"))
	case inSync == replicas:
		return warn(fmt.Sprintf("the topic %s has min.insync.replicas=%d with %s", t.Name, inSync, replicaCount),
			"publishing is blocked whenever a broker with one of the replicas is down",
			a.formatAlterTopicCommand(t.Name, fmt.Sprintf("min.insync.replicas=%d", replicas-1)))
	}
	return nil
}

// checkUncleanElection warns if unclean leader election is enabled.
func (a *topicAdmin) checkUncleanElection(t Topic, settings map[string]string) []kafkasync.Finding {
	const unclean = "unclean.leader.election.enable"
	if settings[unclean] != "true" {
		return nil
	}
	return []kafkasync.Finding{finding.Warning(finding.TopicDurability,
		fmt.Sprintf("the topic %s has %s=true", t.Name, unclean),
		"if an out-of-sync replica becomes the leader of a partition, acknowledged messages are lost, and the whole table must be resent",
		a.formatAlterTopicCommand(t.Name, unclean+"=false"))}
}

// whyTruncateWouldStop explains the effect of a TRUNCATE on a compacted topic.
const whyTruncateWouldStop = "a TRUNCATE would stop the pipeline, or make it resend the table, " +
	"because a truncate message has no key and a compacted topic rejects messages without a key"

// checkCompaction checks whether the topic's cleanup.policy fits its delay messages,
// tombstones and truncates.
func (a *topicAdmin) checkCompaction(t Topic, settings map[string]string) []kafkasync.Finding {
	policy := settings[cleanupPolicy]
	compacted := strings.Contains(policy, "compact")

	var all []kafkasync.Finding
	if compacted && t.Truncates {
		// This is no error, because many tables are never truncated.
		all = append(all, finding.Warning(finding.TopicCompaction,
			fmt.Sprintf("the topic %s is compacted (cleanup.policy=%s), but a table rule sends truncate messages to it", t.Name, policy),
			whyTruncateWouldStop,
			a.adviceForTruncateOnCompactedTopic(t.Name).String()))
	}

	found := kafkasync.Finding{ID: finding.TopicCompaction, Severity: kafkasync.SeverityWarning}
	switch {
	case t.Delay > 0 && t.Tombstones:
		found.Severity = kafkasync.SeverityError
		found.What = fmt.Sprintf("one table rule sends tombstones to the topic %s, and another rule sends delay messages to it", t.Name)
		found.Why = "a delay message (the second copy of a change) that follows the tombstone brings the deleted key back"
		found.Fix = "set a different topic in one of the two table rules"
	case t.Delay > 0 && compacted:
		found.Severity = kafkasync.SeverityError
		found.What = fmt.Sprintf("the topic %s is compacted (cleanup.policy=%s), but a table rule sends delay messages to it", t.Name, policy)
		found.Why = "compaction can remove a message before its delay message is sent, and a delay message can bring a deleted key back"
		found.Fix = "set delay: 0 in the table rule, or run: " + a.formatAlterTopicCommand(t.Name, "cleanup.policy=delete")
	case t.Tombstones && !compacted:
		found.What = fmt.Sprintf("a table rule sends tombstones to the topic %s, which is not compacted (cleanup.policy=%s)", t.Name, policy)
		found.Why = "only compaction removes the records of a deleted key; without it, a tombstone is just an extra record for each delete"
		found.Fix = "set tombstones: false in the table rule, or run: " + a.formatAlterTopicCommand(t.Name, "cleanup.policy=compact")
	case policy == "compact" && !t.Tombstones:
		found.What = fmt.Sprintf("the topic %s is compacted, but no table rule sends tombstones to it", t.Name)
		found.Why = "the last message of each deleted row is retained forever"
		found.Fix = "set tombstones: true in the table rule, or run: " + a.formatAlterTopicCommand(t.Name, "cleanup.policy=delete")
	default:
		return all
	}
	return append(all, found)
}

// checkTimestampType checks that the topic uses broker timestamps, from which the delay of a
// delay message is measured.
func (a *topicAdmin) checkTimestampType(t Topic, settings map[string]string) []kafkasync.Finding {
	if t.Delay == 0 || settings[timestampType] == "LogAppendTime" {
		return nil
	}
	return []kafkasync.Finding{finding.Warning(finding.TopicTimestamps,
		fmt.Sprintf("the topic %s has %s=%s", t.Name, timestampType, settings[timestampType]),
		"the delay is counted from the record's timestamp, which the producing node sets. If that node's clock is behind, "+
			"the delay message is sent too early. If the clock is ahead, the delay message is sent too late",
		a.formatAlterTopicCommand(t.Name, timestampType+"=LogAppendTime"))}
}

// checkPartitions compares the topic's partition count with kafka.topics.partitions. A difference
// is harmless but may surprise, because the setting applies only to new topics.
func (a *topicAdmin) checkPartitions(t Topic, partitions int) []kafkasync.Finding {
	wanted := a.cfg.Topics.Partitions
	if wanted == 0 || wanted == partitions {
		return nil
	}
	found := finding.OK(finding.TopicPartitions,
		fmt.Sprintf("the topic %s has %s; the setting kafka.topics.partitions (%d) applies only to new topics",
			t.Name, human.PluralizeWithoutCommas(partitions, "partition"), wanted))
	if partitions < wanted {
		found.Why = "more partitions let more consumers share the work. Adding partitions moves keys to other partitions, " +
			"so a row's messages may briefly arrive out of order (the seq header gives the correct order)"
		found.Fix = fmt.Sprintf("%s --alter %s --partitions %d", a.cfg.kafkaCLICommand("kafka-topics.sh"), quote.Flag("--topic", t.Name), wanted)
	}
	return []kafkasync.Finding{found}
}

func (a *topicAdmin) checkMaxMessageSize(t Topic, settings map[string]string) []kafkasync.Finding {
	batch := a.cfg.batchBytes()
	limit, err := strconv.ParseInt(settings["max.message.bytes"], 10, 64)
	if err != nil || limit >= batch {
		return nil
	}
	return []kafkasync.Finding{finding.Warning(finding.TopicBatchSize,
		fmt.Sprintf("the topic %s accepts batches up to %d bytes, but kafkasync sends batches up to %d bytes", t.Name, limit, batch),
		"when a large transaction fills a batch beyond the topic's limit, "+
			"the pipeline restarts with smaller batches, and repeats some messages",
		fmt.Sprintf("set batch.size: %d under kafka.config, or run: %s",
			limit, a.formatAlterTopicCommand(t.Name, "max.message.bytes=1048588")))}
}

func (a *topicAdmin) formatAlterTopicCommand(name, setting string) string {
	return fmt.Sprintf("%s --alter %s %s", a.cfg.kafkaCLICommand("kafka-configs.sh"),
		quote.Flag("--topic", name), quote.Flag("--add-config", setting))
}

// retentionMargin is how much longer than its delay a topic should retain messages, at
// least. The delayer can then be down for that long without losing a message.
const retentionMargin = 24 * time.Hour

// checkRetention checks that the topic retains each record until its delay message is due.
func (a *topicAdmin) checkRetention(
	ctx context.Context, t Topic, described ck.TopicDescription, settings map[string]string,
) []kafkasync.Finding {
	if t.Delay == 0 {
		return nil
	}

	found := a.checkRetentionTime(t, settings)
	if found != nil && found.Severity == kafkasync.SeverityError {
		// A problem with retention.ms already explains the missing records, so retention.bytes is
		// not checked.
		return []kafkasync.Finding{*found}
	}

	var findings []kafkasync.Finding
	for _, f := range []*kafkasync.Finding{found, a.checkRetentionBytes(ctx, t, described, settings)} {
		if f != nil {
			findings = append(findings, *f)
		}
	}
	return findings
}

// checkRetentionTime checks that retention.ms keeps messages long enough for their delay
// messages. The delayer rereads them from the topic t.Delay after they were published.
func (a *topicAdmin) checkRetentionTime(t Topic, settings map[string]string) *kafkasync.Finding {
	ms, err := strconv.ParseInt(settings[retentionTime], 10, 64)
	retention := time.Duration(ms) * time.Millisecond
	if err != nil || ms < 0 || retention >= t.Delay+retentionMargin { // negative means unlimited
		return nil
	}

	found := finding.Warning(finding.TopicRetention,
		fmt.Sprintf("the topic %s retains messages for only %s, and its delay messages are sent after %s", t.Name, retention, t.Delay),
		fmt.Sprintf("delay messages are lost if kafkasync is down for more than %s", retention-t.Delay),
		a.formatAlterTopicCommand(t.Name, fmt.Sprintf("%s=%d", retentionTime, (t.Delay+retentionMargin).Milliseconds())))
	if retention <= t.Delay {
		found.Severity = kafkasync.SeverityError
		found.Why = "messages are deleted before their delay messages are sent"
	}
	return &found
}

// checkRetentionBytes checks whether retention.bytes deletes messages before their delay
// messages. The delayer rereads them from the topic after t.Delay. The write rate is unknown, so it
// looks for partitions where that has already happened.
func (a *topicAdmin) checkRetentionBytes(
	ctx context.Context, t Topic, described ck.TopicDescription, settings map[string]string,
) *kafkasync.Finding {
	limit, err := strconv.ParseInt(settings[retentionBytes], 10, 64)
	if err != nil || limit < 0 { // negative means unlimited
		return nil
	}

	found := new(finding.Error(finding.TopicRetention,
		fmt.Sprintf("the topic %s has a size limit (%s=%d)", t.Name, retentionBytes, limit),
		"messages are deleted before their delay messages are sent",
		a.formatAlterTopicCommand(t.Name, retentionBytes+"=-1")))

	if limit < DefaultInFlight {
		found.Why = fmt.Sprintf("a bulk update can publish %d bytes in one burst, which exceeds the topic's size limit. "+
			"Kafka then deletes messages before their delay messages are sent",
			DefaultInFlight)
		return found
	}

	trimmed, err := a.countPartitionsTrimmedEarly(ctx, t, described, settings, limit)
	if trimmed > 0 {
		found.What += fmt.Sprintf(", and %d of %s already retain messages for less than the delay of %s",
			trimmed, human.PluralizeWithoutCommas(len(described.Partitions), "partition"), t.Delay)
		return found
	}

	found.Severity = kafkasync.SeverityWarning
	found.Why = "a bulk update may exceed the size limit, so that Kafka deletes messages before their delay messages are sent"
	if err != nil {
		found.Why += fmt.Sprintf(" (checking for such deletions failed: %s)", err)
	}
	return found
}

// countPartitionsTrimmedEarly counts the partitions where retention.bytes has deleted records
// too early: their start offset is above 0, and their oldest record is younger than the delay.
func (a *topicAdmin) countPartitionsTrimmedEarly(
	ctx context.Context, t Topic, described ck.TopicDescription, settings map[string]string, limit int64,
) (int, error) {
	since := ck.NewOffsetSpecForTimestamp(time.Now().Add(-t.Delay).UnixMilli())
	var offsets [3][]int64
	for i, wanted := range []ck.OffsetSpec{ck.EarliestOffsetSpec, since, ck.LatestOffsetSpec} {
		var err error
		if offsets[i], err = a.listOffsets(ctx, described, wanted); err != nil {
			return 0, fmt.Errorf("fetching the offsets of topic %s: %w", t.Name, err)
		}
	}
	begin, young, end := offsets[0], offsets[1], offsets[2]

	// A parse error is ignored. Records are then assumed to be one byte long, which makes
	// minRecords so high that hardly any partition is counted.
	largest, _ := strconv.ParseInt(settings["max.message.bytes"], 10, 64)
	// minRecords is the fewest records that retention.bytes can leave in a partition, which happens
	// if all records have the maximum size. A partition with fewer records lost them for another
	// reason: they were deleted by hand, or by retention.ms during a long idle period.
	minRecords := (limit-1)/max(1, largest) + 1

	count := 0
	for p := range begin {
		if begin[p] > 0 && young[p] == begin[p] && end[p]-begin[p] >= minRecords {
			count++
		}
	}
	return count, nil
}

// listOffsets returns the wanted offset of each partition of a topic, by partition number. It
// returns 0 for a leaderless partition instead of waiting, because the broker may be down for
// hours.
func (a *topicAdmin) listOffsets(ctx context.Context, topic ck.TopicDescription, wanted ck.OffsetSpec) ([]int64, error) {
	if len(topic.Partitions) == 0 {
		return nil, transientError{fmt.Errorf("topic %s has no partitions yet", topic.Name)}
	}

	partitions := make([]rdkafka.PartitionOffsets, len(topic.Partitions))
	for _, p := range topic.Partitions { // in any order
		partitions[p.Partition] = rdkafka.PartitionOffsets{Topic: topic.Name, Number: int32(p.Partition), Leaderless: p.Leader == nil}
	}
	return (&rdkafka.Offsets{Admin: a.Admin, KeepLeaderless: true}).List(ctx, partitions, wanted)
}
