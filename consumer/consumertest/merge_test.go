package consumertest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
)

func TestDeduplication_CommitsNoOffsetOfFailedRow(t *testing.T) {
	h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		return consumer.Failed(batch[len(batch)-1], errors.New("down"))
	})
	Run(t, consumer.Config{Topics: []string{"products"}}, h, func(k *Kafka) {
		rows := changes(3)
		k.Publish(rows[0], rows[1], rows[1], rows[2], rows[1])
		k.Pass(time.Second)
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
		k.Publish(edit, touch)
		k.Pass(time.Second)
	})
	if len(got) != 1 || got[0].Offset != 1 || got[0].Pos != "0/10" || got[0].Xid != 7 {
		t.Errorf("got %+v, want the touch with the edit's commit", got)
	}
}
