package deadletter_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
)

// expire lets time pass, deletes what has expired, and returns the number of records that remain.
func (d *topic) expire(after time.Duration) (left int) {
	d.t.Helper()
	<-time.After(after)

	d.summaries(d.follower)
	for _, at := range d.follower.Expired() {
		d.kafka.DeleteRecordsBefore(at.Topic, at.Partition, at.Offset)
	}
	return len(d.kafka.PartitionRecords("dead", 0)) + len(d.kafka.PartitionRecords("dead", 1))
}

func (d *topic) wantLeft(after time.Duration, want int) {
	d.t.Helper()
	if got := d.expire(after); got != want {
		d.t.Errorf("got %d records, want %d", got, want)
	}
}

func TestExpired_AreClosedLettersBeforeOldestOpenRow(t *testing.T) {
	withTopic(t, func(d *topic) {
		d.write(0, letter(change("1", 10)), resolution("indexer", change("1", 10)))
		d.wantLeft(2*time.Hour, 2)
		d.write(1, letter(change("2", 20)))
		d.wantLeft(2*time.Hour, 3)
		d.write(1, letter(change("2", 30)))

		d.wantLeft(deadletter.Retention-5*time.Hour, 4)
		d.wantLeft(10*deadletter.Retention, 2)
		d.want(1)

		d.write(0, deadletter.ResolutionOfAll("indexer"))
		d.wantLeft(0, 1)
		d.wantLeft(deadletter.Retention+time.Hour, 0)
		d.want(0)

		if got := d.follower.Expired(); got != nil {
			t.Errorf("got %v, want nothing more to delete", got)
		}
	})
}

func TestExpired_SparesTopicOfAnotherProgram(t *testing.T) {
	withTopic(t, func(d *topic) {
		d.write(0, letter(change("1", 10)), resolution("indexer", change("1", 10)))
		d.write(1, broker.Record{Value: []byte("not a letter")})
		d.wantLeft(2*deadletter.Retention, 3)
	})
}

func TestExpired_SparesRowsThatAreNotTracked(t *testing.T) {
	tier.Set(t, tier.Kafka)
	withTopic(t, func(d *topic) {
		var letters, resolutions []broker.Record
		for i := range deadletter.MaxRows {
			letters = append(letters, letter(change(strconv.Itoa(i), 1)))
			resolutions = append(resolutions, resolution("indexer", change(strconv.Itoa(i), 1)))
		}

		d.write(0, letters...)
		d.write(0, letter(change("untracked", 1)))
		<-time.After(2 * time.Hour)
		d.write(0, letter(change("also untracked", 1)))
		d.write(0, resolutions...)
		d.wantLeft(2*deadletter.Retention, 2*deadletter.MaxRows+2)
	})
}

func TestExpired_NeitherOpensNorClosesRows(t *testing.T) {
	random := tier.Random(t)

	withTopic(t, func(d *topic) {
		for seq := range int64(300) {
			key := random.IntN(4)
			switch row := change(strconv.Itoa(key), seq+1); random.IntN(5) {
			case 0, 1:
				d.write(key%2, letter(row))
			case 2, 3:
				d.write(key%2, resolution("indexer", row))
			default:
				d.write(random.IntN(2), deadletter.ResolutionOfAll("indexer"))
			}

			open := d.summaries(d.follower)["indexer"].Rows
			d.expire(time.Duration(random.Int64N(int64(deadletter.Retention / 2))))
			d.want(open)
		}

		if left := d.expire(0); left > 100 {
			t.Errorf("got %d of 300 records, want most of them deleted", left)
		}
	})
}
