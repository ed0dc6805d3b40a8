package consumertest

import (
	"cmp"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/rowid"
)

// Change returns an update message for the row with the primary key id. Publish fills in the
// remaining fields.
//
// id may have any type that consumer.ID reads, and Change panics for others. A type with
// UnmarshalText also needs MarshalText or String.
func Change(topic, table string, id any) kafkasync.Message {
	key, keyErr := rowid.Key(id)
	payload, payloadErr := rowid.Payload(id)
	panicOnError(cmp.Or(keyErr, payloadErr))
	return kafkasync.Message{Topic: topic, Table: table, Op: kafkasync.Updated, Key: []byte(key), Value: payload}
}

func panicOnError(err error) {
	if err != nil {
		panic("consumertest: " + err.Error()) //nolint:forbidigo // a mistake in the test's code
	}
}

// Insert returns an insert message for a row. See Change for id.
func Insert(topic, table string, id any) kafkasync.Message {
	m := Change(topic, table, id)
	m.Op = kafkasync.Created
	return m
}

// Delete returns a delete message for a row. See Change for id.
func Delete(topic, table string, id any) kafkasync.Message {
	m := Change(topic, table, id)
	m.Op = kafkasync.Deleted
	return m
}

// Truncate returns the messages of a TRUNCATE, one for each partition.
func Truncate(topic, table string) []kafkasync.Message {
	messages := make([]kafkasync.Message, Partitions)
	for p := range int32(Partitions) {
		messages[p] = kafkasync.Message{Topic: topic, Partition: p, Table: table, Op: kafkasync.Truncated, Value: []byte(`{"id":null}`)}
	}
	return messages
}

// Sweep returns the message that ends a backfill which begins now. When it is published, the rows
// that have had no message since this call are stale. id is that of any row; see Change.
func (k *Kafka) Sweep(topic, table string, id any) kafkasync.Message {
	k.seq++

	m := Change(topic, table, id)
	m.Op = kafkasync.Refreshed
	m.Sweep = k.seq
	return m
}

// Twin returns the delay message for m: the second copy that kafkasync sends once a published
// message's delay has passed.
func Twin(m kafkasync.Message) kafkasync.Message {
	m.Delayed = cmp.Or(m.Delay, 5*time.Minute)
	m.Delay = 0
	return m
}
