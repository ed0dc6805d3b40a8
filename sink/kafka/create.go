package kafka

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// topicAdmin describes, creates and checks topics, with a client of its own.
type topicAdmin struct {
	*rdkafka.Admin

	cfg Config
	log *slog.Logger
	// withTombstones is that of Options.
	withTombstones func() []Topic
	partitions     *partitionChooser
}

// needsByTopic returns what the rules require of the topics with tombstones. The zero Topic
// describes all others well enough to create them.
func (a *topicAdmin) needsByTopic() map[string]Topic {
	needs := map[string]Topic{}
	for _, t := range a.withTombstones() {
		needs[t.Name] = t
	}
	return needs
}

// maxDelayerOutage is how long the delayer (which resends messages after a delay) may be down
// without losing a message. It is added to the retention of new topics.
const maxDelayerOutage = 7 * 24 * time.Hour

// Settings of topics.
const (
	cleanupPolicy  = "cleanup.policy"
	retentionBytes = "retention.bytes"
	retentionTime  = "retention.ms"
	timestampType  = "message.timestamp.type"
)

// defaultTopicSettings returns the default settings for a new topic, except those that the config
// file overrides. Records get broker timestamps, so that delays are measured on a single
// clock. Records are retained for longer than the longest delay, with no size limit.
func (c Config) defaultTopicSettings(t Topic) map[string]string {
	defaults := map[string]string{timestampType: "LogAppendTime"}

	// No policy suits both tombstones and truncates, so the brokers decide for such a topic.
	switch {
	case !t.Tombstones:
		defaults[cleanupPolicy] = "delete"
	case !t.Truncates:
		defaults[cleanupPolicy] = "compact"
	}

	// Set no retention for a compacted topic: it holds the latest state of each row, which must not
	// expire.
	if c.Topics.Delay > 0 && !strings.Contains(cmp.Or(c.Topics.Config[cleanupPolicy], defaults[cleanupPolicy]), "compact") {
		defaults[retentionTime] = strconv.FormatInt((c.Topics.Delay + maxDelayerOutage).Milliseconds(), 10)
		defaults[retentionBytes] = "-1"
	}

	if c.Topics.keepsForever {
		defaults[retentionTime] = "-1"
	}

	for name := range c.Topics.Config {
		delete(defaults, name)
	}
	return defaults
}

// settingsToOmitByAttempt lists, for each attempt to create a topic, the default settings to
// leave out. Hosted Kafka services reject some settings without saying which. The attempts omit as
// few as possible, the least important first.
//
// The topic works without these settings:
//   - If message.timestamp.type is omitted, records may carry the producer's timestamps. A
//     the delayer then waits until both this node's clock and the broker's clock say that it is
//     due.
//   - If retention.ms or retention.bytes is omitted, the brokers' default applies, usually a
//     week with no size limit.
//   - If cleanup.policy is omitted, the brokers' default applies, usually delete.
func settingsToOmitByAttempt() [][]string {
	return [][]string{
		nil,
		{timestampType},
		{retentionBytes},
		{retentionTime},
		{timestampType, retentionBytes},
		{timestampType, retentionTime},
		{retentionBytes, retentionTime},
		{timestampType, retentionBytes, retentionTime},
		{timestampType, retentionBytes, retentionTime, cleanupPolicy},
	}
}

// createMissingTopics creates the topics, tolerating a concurrent creation by another node. If the
// brokers reject a topic's settings, it retries with fewer of kafkasync's defaults. Settings that
// the user has configured are sent in every attempt. It returns why each topic was refused, or a
// transient error.
func (a *topicAdmin) createMissingTopics(ctx context.Context, topics []string) (map[string]error, error) {
	needs := a.needsByTopic()
	type kind struct{ tombstones, truncates bool }
	alike := map[kind][]string{}
	for _, name := range topics {
		key := kind{needs[name].Tombstones, needs[name].Truncates}
		alike[key] = append(alike[key], name)
	}

	refused := map[string]error{}
	for _, names := range alike {
		if err := a.createWithDefaults(ctx, names, a.cfg.defaultTopicSettings(needs[names[0]]), refused); err != nil {
			return nil, err
		}
	}
	return refused, nil
}

// createWithDefaults is createMissingTopics for topics with the same defaults. It adds to refused.
func (a *topicAdmin) createWithDefaults(ctx context.Context, topics []string, defaults map[string]string, refused map[string]error) error {
	tried := map[string]bool{}
	for _, omitted := range settingsToOmitByAttempt() {
		given, left := maps.Clone(defaults), maps.Clone(defaults)
		maps.DeleteFunc(given, func(setting, _ string) bool { return slices.Contains(omitted, setting) })
		maps.DeleteFunc(left, func(setting, _ string) bool { return !slices.Contains(omitted, setting) })

		leftOut := strings.Join(formatSettings(left), " ")
		if tried[leftOut] { // some of the omitted settings are not defaults here
			continue
		}
		tried[leftOut] = true

		failed := a.tryCreate(ctx, topics, given, false)
		var again []string
		for _, name := range topics {
			switch err := failed[name]; {
			case isTransient(err):
				return err
			case rdkafka.IsCode(err, ck.ErrInvalidConfig, ck.ErrPolicyViolation):
				again = append(again, name)
				refused[name] = err
			case err != nil:
				refused[name] = err
			case len(left) > 0:
				a.log.Warn("topic created without some of kafkasync's default topic settings, because the brokers rejected those settings",
					"topic", name, "left_out", leftOut, "error", refused[name])
				delete(refused, name)
			}
		}
		topics = again
	}
	return nil
}

// topicSpec returns the request for a new topic, with the given defaults and the settings from
// the config file.
func (a *topicAdmin) topicSpec(name string, given map[string]string) ck.TopicSpecification {
	settings := make(map[string]string)
	maps.Copy(settings, given)
	maps.Copy(settings, a.cfg.Topics.Config)
	return ck.TopicSpecification{
		Topic:             name,
		NumPartitions:     a.partitions.of(name),
		ReplicationFactor: a.cfg.Topics.Replication,
		Config:            settings,
	}
}

// The limits of one request. Kafka's controller refuses a request that makes more than
// 10,000 metadata records: one for each topic, setting and partition.
const maxCreatedTopics, maxCreatedPartitions = 100, 5000

// tryCreate creates topics with the given defaults, and returns the error of each one that fails.
func (a *topicAdmin) tryCreate(ctx context.Context, names []string, given map[string]string, dryRun bool) map[string]error {
	failed := map[string]error{}
	for some := range slices.Chunk(names, min(max(1, maxCreatedPartitions/a.partitions.most()), maxCreatedTopics)) {
		specs := slicesx.Map(some, func(name string) ck.TopicSpecification { return a.topicSpec(name, given) })
		maps.Copy(failed, a.CreateReplicatedTopics(ctx, specs, dryRun))
	}
	return failed
}

// formatCreateTopicCommand returns the command with which an operator can create the topic as
// kafkasync would.
func (a *topicAdmin) formatCreateTopicCommand(name string) string {
	spec := a.topicSpec(name, a.cfg.defaultTopicSettings(a.needsByTopic()[name]))
	if spec.ReplicationFactor > 0 || len(a.cfg.Brokers) >= rdkafka.SafeReplicas { // the command cannot fall back
		spec = rdkafka.ReplicationChoices(spec, rdkafka.SafeReplicas)[0]
	}

	var b strings.Builder
	fmt.Fprintf(&b, "%s --create %s --partitions %d", a.cfg.kafkaCLICommand("kafka-topics.sh"), quote.Flag("--topic", name), spec.NumPartitions)
	if spec.ReplicationFactor > 0 {
		fmt.Fprintf(&b, " --replication-factor %d", spec.ReplicationFactor)
	}
	for _, setting := range formatSettings(spec.Config) {
		b.WriteString(" " + quote.Flag("--config", setting))
	}
	return b.String()
}

// formatSettings returns the settings as name=value, sorted by name.
func formatSettings(settings map[string]string) []string {
	return slicesx.Map(slices.Sorted(maps.Keys(settings)), func(name string) string { return name + "=" + settings[name] })
}
