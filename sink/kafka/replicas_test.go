package kafka_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestCreateTopic_HasThreeReplicasAndNeedsTwoIfPossible(t *testing.T) {
	const minInSync = "min.insync.replicas"

	for name, tt := range map[string]struct {
		brokers, replication int
		config               map[string]string
		forbidsSetting       bool
		acceptsAnyFactor     bool // as with brokers that are gone, but still registered
		want                 string
	}{
		"three brokers":            {brokers: 3, want: "3 replicas, needs [2]"},
		"two brokers":              {brokers: 2, want: "-1 replicas, needs []"},
		"two brokers are gone":     {brokers: 1, acceptsAnyFactor: true, want: "-1 replicas, needs []"},
		"three replicas, two gone": {brokers: 1, replication: 3, acceptsAnyFactor: true, want: "3 replicas, needs []"},
		"one broker restarts":      {brokers: 2, acceptsAnyFactor: true, want: "3 replicas, needs [2]"},
		"the brokers' default":     {brokers: 3, replication: -1, want: "-1 replicas, needs []"},
		"two replicas":             {brokers: 3, replication: 2, want: "2 replicas, needs []"},
		"a configured minimum":     {brokers: 3, config: map[string]string{minInSync: "1"}, want: "3 replicas, needs [1]"},
		"a policy forbids minimum": {brokers: 3, forbidsSetting: true, want: "3 replicas, needs []"},
	} {
		t.Run(name, func(t *testing.T) {
			cluster, cfg := startFake(t, kfake.NumBrokers(tt.brokers))
			cfg.Topics.Replication = tt.replication
			cfg.Topics.Config = tt.config

			var last atomic.Value
			cluster.ControlKey(int16(kmsg.CreateTopics), func(r kmsg.Request) (kmsg.Response, error, bool) {
				cluster.KeepControl()
				topic := r.(*kmsg.CreateTopicsRequest).Topics[0]

				var needs []string
				if at := slices.IndexFunc(topic.Configs, func(c kmsg.CreateTopicsRequestTopicConfig) bool { return c.Name == minInSync }); at >= 0 {
					needs = append(needs, *topic.Configs[at].Value)
				}
				last.Store(fmt.Sprintf("%d replicas, needs %v", topic.ReplicationFactor, needs))
				if tt.acceptsAnyFactor {
					r.(*kmsg.CreateTopicsRequest).Topics[0].ReplicationFactor = 1
				}
				if !tt.forbidsSetting || needs == nil {
					return nil, nil, false
				}

				response := r.ResponseKind().(*kmsg.CreateTopicsResponse)
				response.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: topic.Topic, ErrorCode: kerr.PolicyViolation.Code}}
				return response, nil, true
			})

			if err := open(t, cfg, kafka.Options{}).EnsureTopicsExist(t.Context(), []string{"products"}); err != nil {
				t.Fatal(err)
			}
			if got := last.Load(); got != tt.want {
				t.Errorf("got a topic with %s, want %s", got, tt.want)
			}
		})
	}
}

func TestCreateTopic_IsReplicatedOnBrokersWithStockDefaults(t *testing.T) {
	tier.Set(t, tier.Kafka)
	devtest.InstallComponents(t, devstack.ComponentKafka)

	stock := map[string]string{"default.replication.factor": "1", "min.insync.replicas": "1"}
	cluster, err := devstack.StartKafkaCluster(t.Context(), devstack.KafkaConfig{Settings: stock})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.Close() }) // its data is thrown away

	cfg := kafka.Config{Brokers: strings.Split(cluster.Brokers(), ","), Topics: kafka.Topics{Create: true, Partitions: 1}}
	if err := open(t, cfg, kafka.Options{}).EnsureTopicsExist(t.Context(), []string{"products"}); err != nil {
		t.Fatal(err)
	}

	admin, err := ck.NewAdminClient(&ck.ConfigMap{"bootstrap.servers": cluster.Brokers()})
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()

	devtest.Eventually(t, time.Minute, func() string { // a new topic takes time to reach every broker
		topics, err := admin.DescribeTopics(t.Context(), ck.NewTopicCollectionOfTopicNames([]string{"products"}))
		if err != nil || len(topics.TopicDescriptions[0].Partitions) == 0 {
			return fmt.Sprintf("got %+v and %v, want the topic", topics, err)
		}
		configs, err := admin.DescribeConfigs(t.Context(), []ck.ConfigResource{{Type: ck.ResourceTopic, Name: "products"}})
		if err != nil {
			return err.Error()
		}

		replicas := len(topics.TopicDescriptions[0].Partitions[0].Replicas)
		if needs := configs[0].Config["min.insync.replicas"].Value; replicas != 3 || needs != "2" {
			return fmt.Sprintf("got %d replicas that need %q, want 3 that need 2", replicas, needs)
		}
		return ""
	})
}
