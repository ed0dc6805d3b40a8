package consumertest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
)

// publishAsOneBatch publishes while the partition is revoked. Otherwise the consumer could read
// between two of the messages.
func publishAsOneBatch(k *Kafka, messages ...kafkasync.Message) {
	k.Revoke("products", 1)
	k.Pass(time.Second)
	k.Publish(messages...)
	k.Assign("products", 1)
	k.Pass(time.Second)
}

func TestDeduplication_CommitsNoOffsetOfFailedRow(t *testing.T) {
	h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		return consumer.Failed(batch[len(batch)-1], errors.New("down"))
	})

	Run(t, consumer.Config{Topics: []string{"products"}}, h, func(k *Kafka) {
		rows := changes(3)
		publishAsOneBatch(k, rows[0], rows[1], rows[1], rows[2], rows[1])
		k.WantCommitted("products", 1, 1)
	})
}

func TestDeduplication_KeepsCommitToWaitFor(t *testing.T) {
	var got []kafkasync.Message
	h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		got = batch
		return nil
	})

	Run(t, consumer.Config{Topics: []string{"products"}}, h, func(k *Kafka) {
		edit, touch := changes(1)[0], changes(1)[0]
		edit.Pos, edit.Xid = "0/10", 7
		publishAsOneBatch(k, edit, touch)
	})

	if len(got) != 1 || got[0].Offset != 1 || got[0].Pos != "0/10" || got[0].Xid != 7 {
		t.Errorf("got %+v, want the touch with the edit's commit", got)
	}
}

func TestDeduplication_KeepsPositionThatNoLaterOneImplies(t *testing.T) {
	const a, b = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "4e11fa47-71ca-11e1-9e33-c80aa9429562"
	for name, c := range map[string]struct{ edit, other, want string }{
		"Postgres":             {"0/10", "0/20", "0/20"},
		"MySQL":                {a + ":1", a + ":2", a + ":1"},
		"MySQL failover":       {a + ":1", b + ":1", b + ":1"},
		"MariaDB":              {"0-1-1", "0-1-2", "0-1-2"},
		"MariaDB, two domains": {"0-1-1", "1-1-2", "0-1-1"},
	} {
		var got []kafkasync.Message
		h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
			got = batch
			return nil
		})

		Run(t, consumer.Config{Topics: []string{"products"}}, h, func(k *Kafka) {
			edits, touch := changes(2), changes(1)[0]
			edits[0].Pos, edits[1].Pos = c.edit, c.other
			publishAsOneBatch(k, edits[0], edits[1], touch)
		})

		if len(got) != 2 || got[1].Pos != c.want {
			t.Errorf("%s: got %+v, want the touch at %s", name, got, c.want)
		}
	}
}
