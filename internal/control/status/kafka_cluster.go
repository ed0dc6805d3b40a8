package status

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// kafkaClusterEvery is how often a node checks which cluster kafka.brokers leads to.
const kafkaClusterEvery = 30 * time.Second

// watchKafkaCluster reports when kafka.brokers leads to another cluster. A Kafka client stays with
// the brokers that it knows while they respond, so a pipeline would keep publishing where new
// consumers do not read. The report lasts until the node restarts, even if the address moves back:
// clients that were opened in between are on the other cluster.
func (c *Collector) watchKafkaCluster(ctx context.Context) {
	// Retry soon until the first ID is known, because a move before that goes unnoticed.
	for first, pause := "", wait.FirstPause; ctx.Err() == nil; wait.For(ctx, pause) {
		switch id, err := c.KafkaClusterID(ctx); {
		case err != nil, id == "": // the pipelines report an outage
			pause = min(2*pause, kafkaClusterEvery)
		case first == "":
			first = id
			pause = kafkaClusterEvery
		case id != first:
			fault := &kafkasync.Fault{
				Class: kafkasync.Wait,
				Kind:  faultkind.KafkaMoved,
				What:  fmt.Sprintf("kafka.brokers has led to another Kafka cluster (%s, before: %s), and the node may be using both", id, first),
				Risk:  "consumers miss the messages that go to the other cluster",
				Fix:   "once kafka.brokers leads only to the right cluster, restart every kafkasync process and consumer",
			}
			c.kafkaMoved.Store(fault)
			c.Logger.WarnContext(ctx, "the Kafka cluster has changed", "err", fault)
			return
		}
	}
}
