// Package devfake makes kfake, the embedded fake of Kafka, fail as real brokers do.
package devfake

import (
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// MakePartitionsLeaderless makes a single-broker cluster report the given partitions of a topic as
// leaderless, until lead is called. A real cluster does so when all replicas of a partition are
// down.
func MakePartitionsLeaderless(t testing.TB, cluster *kfake.Cluster, topic string, partitions ...int32) (lead func()) {
	t.Helper()
	host, text, err := net.SplitHostPort(cluster.ListenAddrs()[0])
	if err != nil {
		t.Fatal(err)
	}
	port, err := strconv.ParseInt(text, 10, 32)
	if err != nil {
		t.Fatal(err)
	}

	broker := kmsg.NewMetadataResponseBroker()
	broker.Host = host
	broker.Port = int32(port)

	described := kmsg.NewMetadataResponseTopic()
	described.Topic = &topic
	described.TopicID = cluster.TopicInfo(topic).TopicID
	for _, info := range cluster.PartitionInfos(topic) {
		p := kmsg.NewMetadataResponseTopicPartition()
		p.Partition = info.Partition
		p.Leader = info.Leader
		p.LeaderEpoch = info.Epoch
		if slices.Contains(partitions, info.Partition) {
			p.Leader = -1
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		}
		described.Partitions = append(described.Partitions, p)
	}

	var led atomic.Bool
	cluster.ControlKey(int16(kmsg.Metadata), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()

		request := r.(*kmsg.MetadataRequest)
		if led.Load() || !slices.ContainsFunc(request.Topics, func(asked kmsg.MetadataRequestTopic) bool {
			return asked.Topic != nil && *asked.Topic == topic || asked.TopicID == described.TopicID
		}) {
			return nil, nil, false
		}

		response := request.ResponseKind().(*kmsg.MetadataResponse)
		response.Brokers = []kmsg.MetadataResponseBroker{broker}
		response.ControllerID = broker.NodeID
		response.Topics = []kmsg.MetadataResponseTopic{described}
		return response, nil, true
	})
	return func() { led.Store(true) }
}

// DelayResponses makes a cluster delay its responses to the given request types, as a busy broker
// does, until hurry is called.
func DelayResponses(cluster *kfake.Cluster, delay time.Duration, keys ...kmsg.Key) (hurry func()) {
	var hurried atomic.Bool
	for _, key := range keys {
		cluster.ControlKey(key.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			cluster.KeepControl()
			if !hurried.Load() {
				// SleepControl races with pipelined requests: kfake's waiter removes the last one,
				// the next starts a second waiter, and the first then finds it in the queue too.
				<-time.After(delay)
			}
			return nil, nil, false
		})
	}
	return func() { hurried.Store(true) }
}
