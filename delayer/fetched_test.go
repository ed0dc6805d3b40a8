package delayer

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Fetched makes a delayer pass librdkafka's statistics to tell. The program itself does not use
// them.
func Fetched(cfg *Config, tell func(statistics string)) {
	made := *cfg
	cfg.open = func(partitions int) (GroupClient, error) {
		joined, err := made.joinConsumerGroup(partitions)
		if err != nil {
			return nil, err
		}
		return &statsMember{Kafka: joined.(*group.Kafka), tell: tell}, nil
	}
}

// statsMember is a Member that passes librdkafka's statistics to tell.
type statsMember struct {
	*group.Kafka

	tell func(string)
}

func (m *statsMember) Poll(limit time.Duration) (any, error) {
	event := m.Consumer.Poll(limit)
	if text, ok := event.(rdkafka.Statistics); ok {
		m.tell(string(text))
	}
	return event, nil
}
