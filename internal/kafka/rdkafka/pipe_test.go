package rdkafka_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestWakeOnRecords_InterruptsPoll(t *testing.T) {
	brokers := filled(t, 1)
	c, p := join(t, brokers, nil), open(t, map[string]string{"bootstrap.servers": brokers})
	if err := c.WakeOnRecords(time.Millisecond); err != nil {
		t.Fatal(err)
	}
	partition := assigned(t, c)[0]
	var r rdkafka.Records
	take(t, c, partition, &r, 10, 1<<10)
	for range 3 { // each time that the queue is empty again
		var batch rdkafka.Batch
		batch.Add(topic(t, p), 0, 1, []byte("k"), []byte("v"), nil)
		produceAll(t, p, &batch)
		for arrived := false; !arrived; arrived = r.Len() > 0 {
			const limit = time.Minute
			began := time.Now()
			if c.Poll(limit); time.Since(began) >= limit {
				t.Fatal("Poll has waited until its limit")
			}
			if err := partition.ReadFetchedRecords(&r, 10, 1<<10); err != nil {
				t.Fatal(err)
			}
		}
		acknowledged(t, p)
	}
}
