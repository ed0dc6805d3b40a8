package rdkafka

import (
	"context"
	"maps"
	"slices"
	"strconv"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// A topic with these settings loses no acknowledged message, and stays writable, when one broker
// fails.
const (
	SafeReplicas       = 3
	minInSyncSetting   = "min.insync.replicas"
	safeInSyncReplicas = 2
	uncleanSetting     = "unclean.leader.election.enable"
)

// brokersDefault is the replication factor that leaves the choice to the brokers.
const brokersDefault = -1

// CreateReplicatedTopics creates topics, and returns the error of each one that fails. A topic that
// exists already is no failure.
//
// A ReplicationFactor of 0 asks for three replicas, or for the brokers' default if they refuse
// three. With three replicas or more, a write needs two, and no replica that lacks messages becomes
// a leader, unless the topic's Config or the brokers' policy says otherwise.
func (a *Admin) CreateReplicatedTopics(ctx context.Context, specs []ck.TopicSpecification, dryRun bool) map[string]error {
	cluster, err := a.DescribeCluster(ctx, TimeoutOption(ctx))

	failed := map[string]error{}
	choices := map[string][]ck.TopicSpecification{}
	for _, spec := range specs {
		if failed[spec.Topic] = err; err == nil {
			choices[spec.Topic] = ReplicationChoices(spec, len(cluster.Nodes))
		}
	}

	for len(choices) > 0 {
		var request []ck.TopicSpecification
		for _, spec := range specs {
			if left := choices[spec.Topic]; left != nil {
				request = append(request, left[0])
			}
		}

		results, err := a.CreateTopics(ctx, request, ck.SetAdminValidateOnly(dryRun), TimeoutOption(ctx))
		for _, spec := range request {
			failed[spec.Topic] = err
		}
		for _, r := range results {
			if code := r.Error.Code(); code != ck.ErrNoError && code != ck.ErrTopicAlreadyExists {
				failed[r.Topic] = r.Error
			}
		}

		for name, left := range choices {
			choices[name] = left[1:]
			if len(left) == 1 || !IsCode(failed[name], ck.ErrInvalidReplicationFactor, ck.ErrInvalidConfig, ck.ErrPolicyViolation) {
				delete(choices, name)
			}
		}
	}

	maps.DeleteFunc(failed, func(_ string, err error) bool { return err == nil })
	return failed
}

// ReplicationChoices returns the requests that CreateReplicatedTopics tries, the safest first.
//
// KRaft places replicas on any broker that is still registered, even if it was removed long ago. So
// a request may succeed, and yield a topic that can never be written. Two live brokers suffice for
// three replicas, though: the third may be restarting, and the topic works without it.
func ReplicationChoices(spec ck.TopicSpecification, liveBrokers int) (choices []ck.TopicSpecification) {
	hasQuorum := liveBrokers >= safeInSyncReplicas

	factors := []int{spec.ReplicationFactor}
	switch {
	case spec.ReplicationFactor != 0:
	case hasQuorum:
		factors = []int{SafeReplicas, brokersDefault}
	default:
		factors = []int{brokersDefault}
	}

	for _, factor := range factors {
		plain := spec
		plain.ReplicationFactor = factor

		inSync := plain
		if factor >= SafeReplicas && hasQuorum {
			inSync = withDefault(plain, minInSyncSetting, strconv.Itoa(safeInSyncReplicas))
		}

		clean := inSync
		if factor != 1 {
			clean = withDefault(inSync, uncleanSetting, "false")
		}

		sameSettings := func(a, b ck.TopicSpecification) bool { return maps.Equal(a.Config, b.Config) }
		choices = append(choices, slices.CompactFunc([]ck.TopicSpecification{clean, inSync, plain}, sameSettings)...)
	}
	return choices
}

// withDefault returns a request with another setting, unless it has that setting.
func withDefault(spec ck.TopicSpecification, name, value string) ck.TopicSpecification {
	settings := map[string]string{name: value}
	maps.Copy(settings, spec.Config)
	spec.Config = settings
	return spec
}
