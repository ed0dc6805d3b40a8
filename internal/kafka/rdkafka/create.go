package rdkafka

import (
	"context"
	"maps"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// A topic with these settings loses no acknowledged message, and stays writable, when one broker
// fails.
const (
	SafeReplicas       = 3
	minInSyncSetting   = "min.insync.replicas"
	safeInSyncReplicas = "2"
)

// brokersDefault is the replication factor that leaves the choice to the brokers.
const brokersDefault = -1

// CreateReplicatedTopics creates topics, and returns the error of each one that fails. A topic that
// exists already is no failure.
//
// A ReplicationFactor of 0 asks for three replicas, or for the brokers' default if they refuse
// three. Counting the brokers instead would miss one that is restarting. With three replicas or
// more, a write needs two, unless the topic's Config or the brokers' policy says otherwise.
func (a *Admin) CreateReplicatedTopics(ctx context.Context, specs []ck.TopicSpecification, dryRun bool) map[string]error {
	failed := map[string]error{}
	choices := map[string][]ck.TopicSpecification{}
	for _, spec := range specs {
		choices[spec.Topic] = ReplicationChoices(spec)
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
func ReplicationChoices(spec ck.TopicSpecification) (choices []ck.TopicSpecification) {
	replicated := spec
	if spec.ReplicationFactor == 0 {
		replicated.ReplicationFactor = SafeReplicas
	}

	if _, configured := spec.Config[minInSyncSetting]; !configured && replicated.ReplicationFactor >= SafeReplicas {
		safe := replicated
		safe.Config = map[string]string{minInSyncSetting: safeInSyncReplicas}
		maps.Copy(safe.Config, spec.Config)
		choices = append(choices, safe)
	}
	choices = append(choices, replicated)

	if spec.ReplicationFactor == 0 {
		spec.ReplicationFactor = brokersDefault
		choices = append(choices, spec)
	}
	return choices
}
