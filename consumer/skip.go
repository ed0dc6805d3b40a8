package consumer

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Skip moves the consumer cfg.Name past one message, which must be the next one of its partition.
// The message's row stays stale until it is sent again, and an OnChange is told of a gap. Skip
// fails while a process of that consumer runs. It uses the fields Brokers, Name and Kafka of cfg.
func Skip(ctx context.Context, cfg Config, topic string, partition int32, offset int64) error {
	cfg.Topics = []string{topic}
	o, found, err := cfg.fetchGroupOffsets(ctx)
	if err != nil {
		return err
	}
	defer o.Close()

	p := slicesx.Find(found, func(p group.Partition) bool { return p.Number == partition })
	if p == nil {
		return fmt.Errorf("consumer: there is no partition %d of topic %s", partition, topic)
	}
	if err := cfg.checkCanSkip(p, offset); err != nil {
		return err
	}

	next := p.Key().At(offset + 1)
	next.Metadata = p.Note
	if report, ok := group.ParseReport(p.Note); ok {
		report.Blocked = false
		next.Metadata = report.String()
	}

	if err := o.commit(ctx, []rdkafka.Position{next}); err != nil {
		return cfg.explainResetError(err)
	}
	return nil
}

func (c Config) checkCanSkip(p *group.Partition, offset int64) error {
	report, _ := group.ParseReport(p.Note)
	fault := &kafkasync.Fault{Class: kafkasync.Stop, Fix: "'kafkasync status' names the message that blocks the consumer"}
	where := fmt.Sprintf("partition %d of topic %s", p.Number, p.Topic)

	switch {
	case p.Leaderless:
		return leaderlessError([]group.Partition{*p})
	case report.OwnOffsets:
		fault.What = fmt.Sprintf("consumer %s keeps its offsets in its own database", c.Name)
		fault.Fix = "raise the stored offset of " + where + " there"
	case p.Committed < 0:
		fault.What = fmt.Sprintf("consumer %s has no committed offset in %s", c.Name, where)
	case p.Committed != offset:
		fault.What = fmt.Sprintf("consumer %s is at offset %d of %s, not at %d", c.Name, p.Committed, where, offset)
	case offset < p.Begin || offset >= p.End:
		fault.What = fmt.Sprintf("%s has no message at offset %d", where, offset)
	default:
		return nil
	}
	return fault
}
