package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// outage is how long the delayer may be down without losing a delay message. The
// retention of the topics that we create allows for it.
const outage = 7 * 24 * time.Hour

// Settings of topics.
const (
	cleanupPolicy  = "cleanup.policy"
	retentionBytes = "retention.bytes"
	retentionTime  = "retention.ms"
	timestampType  = "message.timestamp.type"
)

// defaultSettings returns the settings of a new topic that the file does not set:
// records get the brokers' time, so that the delayer has one clock, and are kept
// longer than the longest delay, however many bytes follow them.
func (c Config) defaultSettings() map[string]string {
	defaults := map[string]string{timestampType: "LogAppendTime"}
	// A compacted topic holds the rows themselves: our retention would decide how long a row is kept.
	if c.Topics.Delay > 0 && !strings.Contains(c.Topics.Config[cleanupPolicy], "compact") {
		defaults[retentionTime] = strconv.FormatInt((c.Topics.Delay + outage).Milliseconds(), 10)
		defaults[retentionBytes] = "-1"
	}
	for name := range c.Topics.Config {
		delete(defaults, name)
	}
	return defaults
}

// leftOut returns, for each attempt to create a topic, the default settings that
// it omits. Hosted Kafkas refuse some settings and do not say which. The attempts omit
// as few as possible, and the least important first: without the brokers' time the
// delayer waits until the delay has passed by both clocks; without a retention of its own a topic has that of
// the brokers, usually a week and no limit in bytes.
func leftOut() [][]string {
	return [][]string{
		nil,
		{timestampType},
		{retentionBytes},
		{retentionTime},
		{timestampType, retentionBytes},
		{timestampType, retentionTime},
		{retentionBytes, retentionTime},
		{timestampType, retentionBytes, retentionTime},
	}
}

// create creates the topic. Another node may create it at the same time. Settings
// from the file are never omitted.
func (s *Sink) create(ctx context.Context, name string) error {
	var refused error
	for _, names := range leftOut() {
		given, left := s.cfg.defaultSettings(), make(map[string]string)
		for _, setting := range names {
			if value, ok := given[setting]; ok {
				left[setting] = value
				delete(given, setting)
			}
		}
		if len(left) < len(names) {
			continue // not all of names are among the defaults here, so an earlier attempt has omitted the same settings
		}
		err := s.tryCreate(ctx, s.specification(name, given), false)
		if rdkafka.IsCode(err, ck.ErrInvalidConfig, ck.ErrPolicyViolation) {
			refused = err
			continue
		}
		if err == nil && len(left) > 0 {
			s.log.Warn("topic created without some of kafkasync's default topic settings, because the brokers rejected those settings",
				"topic", name, "left_out", strings.Join(assignments(left), " "), "error", refused)
		}
		return err
	}
	return refused
}

// specification returns the request for a new topic, with the given default settings and those of the file.
func (s *Sink) specification(name string, given map[string]string) ck.TopicSpecification {
	settings := make(map[string]string)
	maps.Copy(settings, given)
	maps.Copy(settings, s.cfg.Topics.Config)
	return ck.TopicSpecification{
		Topic: name, NumPartitions: s.cfg.partitions(), ReplicationFactor: s.cfg.replication(), Config: settings,
	}
}

func (s *Sink) tryCreate(ctx context.Context, spec ck.TopicSpecification, dryRun bool) error {
	results, err := s.admin.CreateTopics(ctx, []ck.TopicSpecification{spec}, ck.SetAdminValidateOnly(dryRun), requestTimeout(ctx))
	if err != nil {
		return err
	}
	for _, r := range results {
		if code := r.Error.Code(); code != ck.ErrNoError && code != ck.ErrTopicAlreadyExists {
			return r.Error
		}
	}
	return nil
}

// createCommand returns the command with which an operator creates the topic as we would.
func (s *Sink) createCommand(name string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s --create --topic %s --partitions %d", s.cfg.command("kafka-topics.sh"), name, s.cfg.partitions())
	if r := s.cfg.replication(); r > 0 {
		fmt.Fprintf(&b, " --replication-factor %d", r)
	}
	for _, setting := range assignments(s.specification(name, s.cfg.defaultSettings()).Config) {
		b.WriteString(" --config " + setting)
	}
	return b.String()
}

// assignments returns the settings as name=value, sorted by name.
func assignments(settings map[string]string) []string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		list = append(list, name+"="+settings[name])
	}
	return list
}
