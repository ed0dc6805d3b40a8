package pipeline

import (
	"errors"
	"strconv"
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

	got, err := g.dropDeletedRows([]kafkasync.Message{row("a", "1"), row("b", "1"), row("b", "2"), row("c", "1")})
	if err != nil || len(got) != 3 || string(got[1].Key) != "2" || got[2].Topic != "c" {
		t.Errorf("got %+v and %v, want all rows but the deleted one", got, err)
	}
}

func TestRecentTombstones_RefuseOnlyPagesThatPredateWhatIsKnown(t *testing.T) {
	const perSecond = 4000
	now := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	pageOf := func(read time.Time, key int) []kafkasync.Message {
		return []kafkasync.Message{{Topic: "a", Key: []byte(strconv.Itoa(key)), Value: []byte("{}"), Committed: read}}
	}

	g := newRecentTombstones()
	old := pageOf(now, 0)

	for second := range 30 {
		page := pageOf(now, second*perSecond)
		now = now.Add(time.Second)
		for i := range perSecond {
			g.add([]kafkasync.Message{{Topic: "a", Key: []byte(strconv.Itoa(second*perSecond + i))}}, now)
		}

		if got, err := g.dropDeletedRows(page); err != nil || len(got) > 0 {
			t.Fatalf("second %d: got %+v and %v, want the deleted row omitted", second, got, err)
		}
	}

	if _, err := g.dropDeletedRows(old); !errors.Is(err, ErrReadAgain) {
		t.Errorf("got %v for a page whose row's tombstone is forgotten, want ErrReadAgain", err)
	}
}
