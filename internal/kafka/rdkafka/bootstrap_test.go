package rdkafka_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// emptyMetadata makes a cluster answer one metadata request like a broker that has just started,
// with no brokers. The response has thousands of topics, to keep librdkafka busy while it drops its
// last broker.
func emptyMetadata(cluster *kfake.Cluster) (once func()) {
	var armed atomic.Bool
	cluster.ControlKey(int16(kmsg.Metadata), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		request := r.(*kmsg.MetadataRequest)
		if len(request.Topics) == 0 || !armed.CompareAndSwap(true, false) {
			return nil, nil, false
		}

		answer := request.ResponseKind().(*kmsg.MetadataResponse)
		for i := range 20_000 {
			topic := kmsg.NewMetadataResponseTopic()
			topic.Topic, topic.TopicID = new(fmt.Sprintf("other-%d", i)), [16]byte{1, byte(i), byte(i >> 8)}
			answer.Topics = append(answer.Topics, topic)
		}
		return answer, nil, true
	})
	return func() { armed.Store(true) }
}

// A consumer loses its brokers in the same way, but less reliably, because its coordinator often
// names one in time.
func TestAddBrokers_RecoversFromEmptyBrokerList(t *testing.T) {
	cluster := startBroker(t, 2)
	dropBrokers := emptyMetadata(cluster)
	p := open(t, map[string]string{
		"bootstrap.servers":                  strings.Join(cluster.ListenAddrs(), ","),
		"topic.metadata.refresh.interval.ms": "200",
	})
	send(t, p)

	dropBrokers()
	mustReturn(t, "losing the brokers", func() {
		for !isDown(p.Poll().Event) {
		}
	})
	mustReturn(t, "sending", func() { send(t, p) })
}

func isDown(event any) bool {
	e, ok := event.(ck.Error)
	return ok && e.Code() == ck.ErrAllBrokersDown
}

// send writes a record to the topic's first partition.
func send(t *testing.T, p *rdkafka.Producer) {
	t.Helper()
	var batch rdkafka.Batch
	batch.Add(productsTopic(t, p), 0, 1, []byte("k"), []byte("v"), nil)
	for _, arrived, _ := produceAll(t, p, &batch); arrived < 1; {
		arrived += awaitAck(t, p).Records
	}
}
