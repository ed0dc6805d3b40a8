package deadletter_test

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
)

// topic is a dead-letter topic with two partitions.
type topic struct {
	t        *testing.T
	kafka    *grouptest.Kafka
	follower *deadletter.Set // has been updated at each check
}

func withTopic(t *testing.T, test func(*topic)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		kafka := grouptest.New()
		kafka.CreateTopic("dead", 2, false)
		test(&topic{t: t, kafka: kafka, follower: deadletter.NewSet("dead", "")})
	})
}

func change(key string, seq int64) broker.Record {
	return recordOf(kafkasync.Message{Op: kafkasync.Updated, Table: "public.products", Key: []byte(key), Seq: seq})
}

func recordOf(m kafkasync.Message) broker.Record {
	m.Committed = time.Now()
	headers, _ := m.AppendHeaders(nil, nil)
	return broker.Record{Key: m.Key, Value: m.Value, Headers: headers}
}

func letter(r broker.Record) broker.Record {
	return deadletter.Annotate(r, [2]string{deadletter.HeaderConsumer, "indexer"}, [2]string{deadletter.HeaderTopic, "products"})
}

func resolution(consumer string, r broker.Record) broker.Record {
	return deadletter.Resolution(consumer, "products", r)
}

func (d *topic) write(partition int, records ...broker.Record) {
	for _, r := range records {
		d.kafka.Append("dead", partition, grouptest.Record{Key: r.Key, Value: r.Value, Headers: r.Headers})
	}
	<-time.After(time.Second)
}

func (d *topic) summaries(s *deadletter.Set) map[string]deadletter.Summary {
	d.t.Helper()
	if err := s.Update(d.t.Context(), &grouptest.Scanner{Kafka: d.kafka}); err != nil {
		d.t.Fatal(err)
	}
	return s.Summaries()
}

// want checks the open rows of indexer, both for a reader that has followed and for a new one.
func (d *topic) want(rows int) {
	d.t.Helper()
	for name, s := range map[string]*deadletter.Set{"the follower": d.follower, "a new reader": deadletter.NewSet("dead", "")} {
		if got := d.summaries(s)["indexer"]; got.Rows != rows || got.More {
			d.t.Errorf("%s: got %+v, want %d rows", name, got, rows)
		}
	}
}

func TestSet_ClosesRowOnlyByItsOwnNewerMessage(t *testing.T) {
	withTopic(t, func(d *topic) {
		opened := time.Now()
		d.write(0, letter(change("1", 10)), broker.Record{Value: []byte("not a letter")})
		d.write(0, letter(change("1", 20)), letter(change("1", 10)))
		d.want(1)

		otherTable := recordOf(kafkasync.Message{Op: kafkasync.Updated, Table: "public.brands", Key: []byte("1"), Seq: 30})
		d.write(0, resolution("cache", change("1", 30)), resolution("indexer", change("2", 30)), resolution("indexer", otherTable),
			resolution("indexer", change("1", 19)))
		d.want(1)
		if got := d.follower.Summaries()["indexer"].Since; !got.Equal(opened) {
			t.Errorf("got the row open since %s, want %s", got, opened)
		}

		d.write(0, resolution("indexer", change("1", 20)))
		d.want(0)
		d.write(0, letter(change("1", 20)))
		d.want(1)
	})
}

func TestSet_OrdersPartitionsByTime(t *testing.T) {
	for _, first := range []int{0, 1} {
		withTopic(t, func(d *topic) {
			truncate := recordOf(kafkasync.Message{Op: kafkasync.Truncated, Table: "public.products", Seq: 5})

			d.write(first, letter(truncate))
			d.write(1-first, resolution("indexer", truncate))
			d.want(0)

			d.write(first, letter(truncate))
			d.want(1)
			d.write(1-first, deadletter.ResolutionOfAll("indexer"))
			d.want(0)
		})
	}
}

func TestSet_KeepsUnreadableRecordsApart(t *testing.T) {
	withTopic(t, func(d *topic) {
		one := broker.Record{Value: []byte("by hand")}
		other := broker.Record{Value: []byte("by another hand")}

		d.write(0, letter(one), letter(other), letter(one))
		d.want(2)
		d.write(0, resolution("indexer", one))
		d.want(1)
	})
}

func TestSet_FollowsDeletions(t *testing.T) {
	withTopic(t, func(d *topic) {
		d.write(0, letter(change("1", 1)), letter(change("2", 2)), letter(change("3", 3)))
		d.want(3)

		d.kafka.DeleteRecordsBefore("dead", 0, 1)
		d.want(2)

		d.kafka.DeleteTopic("dead")
		d.kafka.CreateTopic("dead", 2, false)
		for seq := range int64(4) {
			d.write(0, letter(change("4", seq)))
		}
		d.want(1)
	})
}

func TestSet_IsBoundedAndSaysSoUntilAllIsDiscarded(t *testing.T) {
	tier.Set(t, tier.Kafka)
	withTopic(t, func(d *topic) {
		records := make([]broker.Record, deadletter.MaxRows+1)
		for i := range records {
			records[i] = letter(broker.Record{Key: strconv.AppendInt(nil, int64(i), 10)})
		}
		d.write(0, records...)
		d.write(0, resolution("indexer", records[0]), deadletter.ResolutionOfAll("cache"))

		got := d.summaries(d.follower)["indexer"]
		if want := fmt.Sprint(deadletter.MaxRows-1, true); fmt.Sprint(got.Rows, got.More) != want {
			t.Errorf("got %+v, want %s", got, want)
		}

		d.write(0, deadletter.ResolutionOfAll("indexer"))
		if got := d.summaries(d.follower); len(got) > 0 {
			t.Errorf("got %+v, want nothing", got)
		}
	})
}
