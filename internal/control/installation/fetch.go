package installation

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
)

// A new topic takes a moment to reach every broker, and its partitions to get leaders.
const (
	settleTimeout = 30 * time.Second
	settlePause   = 100 * time.Millisecond
)

// isEmpty reports whether nothing was ever written to a topic. Expired records count: their writer
// may return.
func isEmpty(topic sink.Topic) bool {
	return !slices.ContainsFunc(topic.Ends, func(end int64) bool { return end != 0 })
}

func hasUnknownEnd(topic sink.Topic) bool {
	return slices.ContainsFunc(topic.Ends, func(end int64) bool { return end < 0 })
}

// fetchTopics returns those of the topics that exist, and that Kafka does not refuse.
func fetchTopics(ctx context.Context, out sink.Sink, names []string) ([]sink.Topic, error) {
	return awaitTopics(ctx, out, names, 0)
}

// awaitTopics returns once Kafka has at least minFound of the topics, and all their end offsets.
func awaitTopics(ctx context.Context, out sink.Sink, names []string, minFound int) ([]sink.Topic, error) {
	if len(names) == 0 {
		return nil, nil
	}

	for began := time.Now(); ; {
		found, err := out.FetchTopics(ctx, names)
		isAnswered := err == nil || sink.RefusedTopics(err) != nil
		if isAnswered && len(found) >= minFound && !slices.ContainsFunc(found, hasUnknownEnd) {
			return found, nil
		}

		if time.Since(began) > settleTimeout {
			const maxListed = 5
			return nil, &kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  "Kafka does not say whether these topics are empty: " + human.AbridgedList(names, maxListed),
				Fix:   "check that each of their partitions has a leader",
				Err:   err,
			}
		}
		if err := wait.Sleep(ctx, settlePause); err != nil {
			return nil, err
		}
	}
}
