package pipeline

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

func TestRecentTombstones_ApplyToEveryTopicOfABatch(t *testing.T) {
	read := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	row := func(topic, key string) kafkasync.Message {
		return kafkasync.Message{Topic: topic, Key: []byte(key), Value: []byte("{}"), Committed: read}
	}

	g := newRecentTombstones()
	g.add([]kafkasync.Message{{Topic: "b", Key: []byte("1")}}, read.Add(time.Second))

	got, err := g.dropDeletedRows([]kafkasync.Message{row("a", "1"), row("b", "1"), row("b", "2"), row("c", "1")},
		read.Add(2*time.Second))
	if err != nil || len(got) != 3 || string(got[1].Key) != "2" || got[2].Topic != "c" {
		t.Errorf("got %+v and %v, want all rows but the deleted one", got, err)
	}
}
