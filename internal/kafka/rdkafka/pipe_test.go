package rdkafka_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestWakeOnRecords_InterruptsPoll(t *testing.T) {
	brokers := startFilledBroker(t, 1)
	c := join(t, brokers, nil)
	p := open(t, map[string]string{"bootstrap.servers": brokers})
	if err := c.WakeOnRecords(time.Millisecond); err != nil {
		t.Fatal(err)
	}

	partition := assignBoth(t, c)[0]
	var r rdkafka.Records
	awaitRecords(t, c, partition, &r, 10, 1<<10)

	for range 3 { // each time that the queue is empty again
		var batch rdkafka.Batch
		batch.Add(productsTopic(t, p), 0, 1, []byte("k"), []byte("v"), nil)
		produceAll(t, p, &batch)

		for arrived := false; !arrived; arrived = r.Len() > 0 {
			const limit = time.Minute
			began := time.Now()
			c.Poll(limit)
			if time.Since(began) >= limit {
				t.Fatal("got a Poll that waited until its limit, want it interrupted")
			}
			if err := partition.ReadFetchedRecords(&r, 10, 1<<10); err != nil {
				t.Fatal(err)
			}
		}
		awaitAck(t, p)
	}
}
