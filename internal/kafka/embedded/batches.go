package embedded

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
)

const (
	// freeBatches is how many batches the broker retains before it saves memory.
	freeBatches = 250_000
	// batchPause is the pause per batch at twice freeBatches. It grows with the square of the
	// excess, which allows about 660,000 batches in an hour, and 1.4 million in a day.
	batchPause = 10 * time.Millisecond
	// maxRequestPause stays far below the producers' timeouts.
	maxRequestPause = 5 * time.Second
)

// batchCount bounds the memory of kfake, which keeps 72 bytes for each retained batch, whatever its
// size. Deleting unread batches would cost a reindex. So the broker slows its responses instead:
// our producers wait for them, and then send the same messages in fewer batches.
type batchCount struct {
	mu       sync.Mutex
	total    int
	recent   map[requestedPartition]int // since the last call of update
	spans    map[partition][]span       // oldest first
	produced pace.Account
}

// requestedPartition has the topic's name or its ID, depending on the version of the request.
type requestedPartition struct {
	partition

	topicID [16]byte
}

// span is a number of batches that end at an offset.
type span struct {
	batches int
	end     int64
}

func newBatchCount() *batchCount {
	return &batchCount{recent: map[requestedPartition]int{}, spans: map[partition][]span{}}
}

// add counts the batches of a request, and returns how long the request must wait.
func (c *batchCount) add(request *kmsg.ProduceRequest) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()

	before := c.total
	for _, t := range request.Topics {
		for _, p := range t.Partitions {
			c.recent[requestedPartition{partition{t.Topic, p.Partition}, t.TopicID}]++
			c.total++
		}
	}

	if c.total <= freeBatches {
		return 0
	}

	excess := float64(c.total-freeBatches) / freeBatches
	pause := c.produced.Pause(0)
	c.produced.Charge(min(maxRequestPause, time.Duration(float64(c.total-before)*excess*excess*float64(batchPause))))
	return pause
}

func (c *batchCount) isHigh() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.total > freeBatches
}

// update subtracts the batches that were deleted. names holds the topics by ID.
func (c *batchCount) update(names map[[16]byte]string, starts, ends offsets) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for p, batches := range c.recent {
		if p.topic == "" {
			p.topic = names[p.topicID]
		}
		c.spans[p.partition] = append(c.spans[p.partition], span{batches, ends[p.partition]})
	}
	clear(c.recent)

	for p, spans := range c.spans {
		// A span beyond the end belongs to a deleted topic.
		for len(spans) > 0 && (spans[0].end <= starts[p] || spans[0].end > ends[p]) {
			c.total -= spans[0].batches
			spans = spans[1:]
		}
		c.spans[p] = spans
		if len(spans) == 0 {
			delete(c.spans, p)
		}
	}
}
