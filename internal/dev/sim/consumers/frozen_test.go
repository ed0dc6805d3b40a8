package consumers

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// This is a consumer in another language, as the manual of v0.12 describes it. It shares no code
// with the library, and must not follow later changes of the manual: such programs are in use.

// runFrozen handles one record at a time. It resets to the earliest offset, and commits no
// metadata.
func (r *reader) runFrozen(ctx context.Context, broker sim.Broker) error {
	member, _, _ := broker.Join(ctx) // it never fails
	defer member.Close()

	var err error
	if r.kind == frozen {
		err = member.Subscribe(r.topics)
	}

	for err == nil && ctx.Err() == nil {
		for _, topic := range r.topics {
			for _, p := range r.world.Kafka.Lag(r.name, topic) {
				if from := max(p.Done, p.Begin, r.offsets[rdkafka.KeyOf(topic, p.Partition)]); from < p.End {
					r.readPartition(broker.Group, topic, p.Partition, from)
				}
			}
		}
		_, err = member.Poll(3 * time.Second)
	}
	return err
}

func (r *reader) hasRead(topic string) bool {
	_, found := r.readTopics.Load(topic)
	return found
}

// readPartition stops at a record that fails, so that the next poll retries it (rule 5).
func (r *reader) readPartition(g *grouptest.Group, topic string, partition int32, from int64) {
	for _, record := range r.world.Kafka.Topics.PartitionRecords(topic, partition) {
		if record.Offset < from {
			continue
		}
		if r.followRules(&record) != nil {
			return
		}

		if next := (rdkafka.Position{Topic: topic, Partition: partition, Offset: record.Offset + 1}); r.kind == uncommitted {
			r.offsets[next.Key()] = next.Offset
		} else {
			g.SetCommitted(next)
			r.readTopics.Store(topic, true)
		}
	}
}

func (r *reader) followRules(record *grouptest.Record) error {
	headers := map[string]string{}
	for _, h := range record.Headers {
		headers[h.Key] = string(h.Value)
	}

	if group, isAddressed := headers["for"]; record.Value == nil || isAddressed && group != r.name {
		return nil // rule 1
	}

	seq, _ := strconv.ParseInt(headers["seq"], 10, 64)
	version := 2 * seq // rule 3
	if _, isDelayed := headers["delayed"]; isDelayed {
		version++
	}

	if !slices.Contains(r.names, headers["table"]) {
		return errNoTable
	}

	table := firstNameOf(headers["table"])
	if headers["op"] == "t" { // rule 4
		r.truncate(table, version)
		return nil
	}

	var payload struct{ ID int64 }
	if err := json.Unmarshal(record.Value, &payload); err != nil {
		return err
	}
	if err := r.reload(table, []int64{payload.ID}, version); err != nil {
		return err
	}

	sweep, _ := strconv.ParseInt(headers["sweep"], 10, 64) // rule 4
	return r.reload(table, r.below(table, 2*sweep), 2*sweep)
}

// reload is rule 2.
func (r *reader) reload(table string, ids []int64, version int64) error {
	if len(ids) == 0 {
		return nil
	}

	found, err := r.load(table, ids)
	if err != nil {
		return err
	}

	for _, id := range ids {
		r.write(table, id, stored{name: found[id], version: version})
	}
	return nil
}
