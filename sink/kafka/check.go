package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	checkTimeout = 10 * time.Second
	// refusedConnectTimeout is how long librdkafka needs at most to report that every broker
	// address refuses connections.
	refusedConnectTimeout = time.Second
)

// Topic holds what the config file's table rules require of a Kafka topic, for Check to verify.
type Topic struct {
	Name       string
	Delay      time.Duration // the longest delay of its rules; 0 if none
	Tombstones bool
	Truncates  bool
	Small      bool // see Options.FindSmall
	// Pipelines lists the pipelines in the config file. Check warns if any other pipeline has
	// written to the topic. Pipelines is nil if other pipelines are allowed to share the topic.
	Pipelines []string
}

// Check examines Kafka and the topics without changing them. The ids of its findings begin with K.
func Check(ctx context.Context, cfg Config, topics []Topic, groups ...GroupFamily) []kafkasync.Finding {
	withTombstones := slicesx.Filter(topics, func(t Topic) bool { return t.Tombstones })
	small := topicNames(slicesx.Filter(topics, func(t Topic) bool { return t.Small }))

	s, err := Open(ctx, cfg, Options{
		WithTombstones: func() []Topic { return withTombstones },
		FindSmall:      func(context.Context, []string) ([]string, error) { return small, nil },
	})
	if err != nil {
		return []kafkasync.Finding{kafkasync.FindingOf(finding.Brokers, err)}
	}

	brokers, findings := s.checkBrokersRespond(ctx)
	if brokers > 0 {
		findings = append(findings, s.checkWideBatches(ctx)...)
		findings = append(findings, s.admin.checkTopics(ctx, topics, brokers)...)
		findings = append(findings, s.checkGroups(ctx, groups)...)
		findings = append(findings, checkWriters(ctx, cfg, topics)...)
	}

	if err := s.Close(); err != nil {
		findings = append(findings, kafkasync.FindingOf(finding.Brokers, err))
	}
	return findings
}

// checkBrokersRespond returns the number of brokers if all of them respond. If any does not, it
// returns 0, so that the caller skips the topic checks, which would time out.
func (s *Sink) checkBrokersRespond(ctx context.Context) (int, []kafkasync.Finding) {
	reach := checkTimeout
	if allBrokersRefuseConnections(ctx, s.cfg.Brokers) {
		reach = refusedConnectTimeout
	}

	brokers, err := s.contactAllBrokers(ctx, reach)
	if err != nil {
		return 0, []kafkasync.Finding{kafkasync.FindingOf(finding.Brokers, err)}
	}

	return brokers, []kafkasync.Finding{finding.OK(finding.Brokers,
		fmt.Sprintf("Kafka at %s responds: %s", s.cfg.bootstrapServers(), human.PluralizeWithoutCommas(brokers, "broker")))}
}

// allBrokersRefuseConnections reports whether every address refuses the connection or has an
// unknown host name. A timeout does not count as a refusal, because the broker may just be slow.
func allBrokersRefuseConnections(ctx context.Context, brokers []string) bool {
	ctx, cancel := context.WithTimeout(ctx, refusedConnectTimeout)
	defer cancel()

	answers := make(chan error, len(brokers))
	for _, address := range brokers {
		go func() {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err == nil {
				_ = conn.Close() // nothing was sent, so its error does not matter
			}
			answers <- err
		}()
	}

	all := true
	for range brokers {
		err := <-answers
		var unknown *net.DNSError
		absent := errors.Is(err, syscall.ECONNREFUSED) || errors.As(err, &unknown) && unknown.IsNotFound
		all = all && absent
	}
	return all
}

// checkWideBatches warns if franz-go cannot be used.
func (s *Sink) checkWideBatches(ctx context.Context) []kafkasync.Finding {
	err := s.wide.unsupported
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		s.connectWide(ctx)
		err = wait.Until(ctx, func() (bool, error) {
			producer, err := s.wide.connector.await(ctx)
			return producer != nil, err
		})
	}

	if err == nil {
		return nil
	}

	return []kafkasync.Finding{finding.Warning(finding.WideBatches,
		fmt.Sprintf("%s: %v", whatFallback, err),
		"with many busy tables, messages can take seconds instead of milliseconds; none are lost",
		"under kafka.config, use unencrypted PEM files and PLAIN, SCRAM, OIDC or IAM, "+
			"and remove the properties that only librdkafka supports; the brokers' certificates need subject alternative names")}
}

// checkTopics needs three requests for all topics.
func (a *topicAdmin) checkTopics(ctx context.Context, topics []Topic, brokers int) (findings []kafkasync.Finding) {
	if len(topics) == 0 {
		return nil
	}

	bounded, cancel := context.WithTimeout(ctx, 3*checkTimeout)
	defer cancel()
	described := a.describeTopics(bounded, topicNames(topics))
	_ = a.partitions.learn(ctx, topicNames(topics)) // that of Check cannot fail

	var existing, missing []string
	for i, d := range described {
		if d.err == nil {
			existing = append(existing, topics[i].Name)
		} else if isUnknownTopic(d.err) && a.cfg.Topics.Create {
			missing = append(missing, topics[i].Name)
		}
	}

	settings := a.fetchTopicSettings(bounded, existing)
	refused := a.tryCreate(bounded, missing, nil, true)

	for i, t := range topics {
		var found []kafkasync.Finding
		switch err := cmp.Or(refused[t.Name], described[i].err); {
		case isUnknownTopic(err):
			found = a.checkMissingTopic(t, err)
		case err != nil:
			found = append(found, kafkasync.FindingOf(finding.TopicAccess, a.explainTopicError(t.Name, err)))
		default:
			found = a.checkTopic(ctx, t, described[i].TopicDescription, settings[t.Name], brokers)
		}

		for _, f := range found {
			f.Subject = t.Name
			findings = append(findings, f)
		}
	}
	return append(findings, a.checkTotalPartitions(missing, brokers)...)
}

func (a *topicAdmin) checkTopic(
	ctx context.Context, t Topic, described ck.TopicDescription, fetched topicSettings, brokers int,
) []kafkasync.Finding {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	if what, why := findMissingACL(described.AuthorizedOperations, t); what != "" {
		return []kafkasync.Finding{finding.Error(finding.TopicAccess,
			fmt.Sprintf("Kafka does not allow kafkasync to %s the topic %s", what, t.Name),
			why,
			a.commandToGrantTopicAccess(t.Name))}
	}

	findings := []kafkasync.Finding{finding.OK(finding.TopicAccess,
		fmt.Sprintf("the topic %s exists with %s", t.Name, human.PluralizeWithoutCommas(len(described.Partitions), "partition")))}

	settings := fetched.values
	err := fetched.err
	if err != nil {
		return append(findings, finding.Warning(finding.TopicDurability,
			fmt.Sprintf("the settings of the topic %s cannot be read: %s", t.Name, err),
			"the topic's durability and retention settings cannot be checked",
			a.cfg.formatGrantACLCommand(quote.Flag("--topic", t.Name)+" --operation DescribeConfigs")))
	}

	findings = append(findings, a.checkUncleanElection(t, settings)...)
	findings = append(findings, a.checkReplicas(t, described, settings, brokers)...)
	findings = append(findings, a.checkCompaction(t, settings)...)
	findings = append(findings, a.checkRetention(ctx, t, described, settings)...)
	findings = append(findings, a.checkTimestampType(t, settings)...)
	findings = append(findings, a.checkPartitions(t, len(described.Partitions))...)
	return append(findings, a.checkMaxMessageSize(t, settings)...)
}

// findMissingACL returns an operation that the topic's ACLs deny, and the consequence of that. It
// returns "" if no ACL is known to be missing.
func findMissingACL(allowed []ck.ACLOperation, t Topic) (what, why string) {
	// An empty list counts as allowing everything, because old brokers, and those without an
	// authorizer, do not list the allowed operations.
	may := func(operation ck.ACLOperation) bool {
		return len(allowed) == 0 || slices.Contains(allowed, operation) || slices.Contains(allowed, ck.ACLOperationAll)
	}
	switch {
	case !may(ck.ACLOperationWrite):
		return "write to", "the pipeline cannot publish until the Write ACL is granted"
	case t.Delay > 0 && !may(ck.ACLOperationRead):
		return "read", "the topic's delay messages would not be sent, " +
			"because kafkasync produces them by reading the original messages from the topic"
	}
	return "", ""
}

func (a *topicAdmin) checkMissingTopic(t Topic, missing error) []kafkasync.Finding {
	if !a.cfg.Topics.Create {
		return []kafkasync.Finding{kafkasync.FindingOf(finding.TopicAccess, a.missingTopicFault(t.Name, missing))}
	}

	findings := []kafkasync.Finding{finding.OK(finding.TopicAccess,
		fmt.Sprintf("the topic %s does not exist yet and will be created with %s",
			t.Name, human.PluralizeWithoutCommas(a.partitions.of(t.Name), "partition")))}

	if short := a.checkRetentionTime(t, a.topicSpec(t.Name, a.cfg.defaultTopicSettings(t)).Config); t.Delay > 0 && short != nil {
		short.What = fmt.Sprintf("%s in kafka.topics.config is too short for the new topic %s, "+
			"which has a delay of %s", retentionTime, t.Name, t.Delay)
		short.Fix = fmt.Sprintf("remove %s from kafka.topics.config, or set it to %d or more",
			retentionTime, (t.Delay + retentionMargin).Milliseconds())
		findings = append(findings, *short)
	}

	if t.Truncates && strings.Contains(a.cfg.Topics.Config[cleanupPolicy], "compact") {
		findings = append(findings, finding.Warning(finding.TopicCompaction,
			fmt.Sprintf("the topic %s would be compacted (%s in kafka.topics.config), "+
				"but a table rule sends truncate messages to the topic",
				t.Name, cleanupPolicy),
			whyTruncateWouldStop,
			"set truncate: skip in the table rule, or remove "+cleanupPolicy+" from kafka.topics.config"))
	}
	return findings
}

// maxReplicas is the recommended limit on the partition replicas of one small hosted broker, such
// as a kafka.m7g.large on Amazon MSK.
const maxReplicas = 1000

// checkTotalPartitions adds up the partitions of the topics that will be created. Hosted Kafka
// services limit the total, which a dry run per topic does not reveal.
func (a *topicAdmin) checkTotalPartitions(missing []string, brokers int) []kafkasync.Finding {
	if len(missing) == 0 {
		return nil
	}

	partitions := 0
	for _, name := range missing {
		partitions += a.partitions.of(name)
	}

	replicas := a.cfg.Topics.Replication
	if replicas <= 0 {
		replicas = min(rdkafka.SafeReplicas, brokers) // also the usual default of hosted brokers
	}

	found := finding.OK(finding.TopicPartitions,
		fmt.Sprintf("%s with %s in total will be created; with %s per partition, "+
			"that is %d partition replicas on every broker",
			human.PluralizeWithoutCommas(len(missing), "topic"), human.PluralizeWithoutCommas(partitions, "partition"),
			human.PluralizeWithoutCommas(replicas, "replica"), partitions*replicas/brokers))

	if partitions*replicas/brokers > maxReplicas {
		found.Severity = kafkasync.SeverityWarning
		found.Why = "hosted Kafka services limit the number of partitions; if a topic cannot be created, the whole pipeline is blocked"
		found.Fix = "compare the partition replicas per broker with your Kafka service's limit. " +
			"If they exceed the limit, lower kafka.topics.partitions, or capture only the tables that consumers need"
	}
	return []kafkasync.Finding{found}
}

func topicNames(topics []Topic) []string {
	return slicesx.Map(topics, func(t Topic) string { return t.Name })
}

// topicSettings holds a topic's effective settings, including the brokers' defaults.
type topicSettings struct {
	values map[string]string
	err    error
}

func (a *topicAdmin) fetchTopicSettings(ctx context.Context, names []string) map[string]topicSettings {
	if len(names) == 0 {
		return nil
	}

	resources := slicesx.Map(names, func(name string) ck.ConfigResource { return ck.ConfigResource{Type: ck.ResourceTopic, Name: name} })
	results, err := a.DescribeConfigs(ctx, resources, rdkafka.TimeoutOption(ctx))

	found := map[string]topicSettings{}
	for _, name := range names {
		found[name] = topicSettings{err: err}
	}
	for _, r := range results {
		values := map[string]string{}
		for key, entry := range r.Config {
			values[key] = entry.Value
		}
		found[r.Name] = topicSettings{values, nilIfNoError(r.Error)}
	}
	return found
}
