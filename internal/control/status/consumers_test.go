package status

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Partition 1 keeps advancing throughout.
func TestConsumers_DetectStallInOnePartition(t *testing.T) {
	c := &consumerMonitor{}
	start := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)

	for _, tt := range []struct {
		name         string
		at           int // seconds
		done, behind int64
		idle, left   float64 // left: -1 if it is not known
	}{
		{"it is seen for the first time", 0, 100, 1000, 0, -1},
		{"it reads", 10, 200, 900, 0, 90},
		{"it reads more slowly than is written", 20, 300, 950, 0, -1},
		{"it stands still", 30, 300, 990, 10, -1},
		{"and still", 40, 300, 990, 20, -1},
		{"it continues", 50, 400, 890, 0, 89},
		{"it has everything", 60, 1290, 0, 0, -1},
		{"nothing is written", 70, 1290, 0, 0, -1},
		{"something is written", 80, 1290, 10, 0, -1},
	} {
		c.update([]kafka.Group{{Name: "indexer", Topics: []kafka.GroupTopic{
			{
				Topic:  "a",
				Behind: tt.behind,
				Next:   map[int32]int64{0: tt.done, 1: int64(tt.at)},
				Ends:   map[int32]int64{0: tt.done + tt.behind, 1: int64(tt.at)},
			},
		}}}, start.Add(time.Duration(tt.at)*time.Second))

		got, left := c.status()[0], -1.0
		if got.CatchUpSeconds != nil {
			left = *got.CatchUpSeconds
		}
		if got.Lag != tt.behind || got.IdleSeconds != tt.idle || left != tt.left {
			t.Errorf("%s: got %d behind, idle for %v s, %v s left; want %d, %v, %v",
				tt.name, got.Lag, got.IdleSeconds, left, tt.behind, tt.idle, tt.left)
		}
	}
}

func TestConsumers_SayThatListingIsIncomplete(t *testing.T) {
	r, _ := newLeader("t")
	r.consumers.topics = func() map[string]bool { return map[string]bool{"t": true} }

	var passedOn []kafka.Group
	r.consumers.onGroups = func(groups []kafka.Group) { passedOn = groups }

	poll := func(listing kafka.GroupListing, failure error) *api.UncheckedConsumers {
		r.consumers.ask = func(context.Context, kafka.GroupQuery) (kafka.GroupListing, error) { return listing, failure }
		if err := r.consumers.pollOnce(t.Context()); !errors.Is(err, failure) {
			t.Fatalf("got %v, want %v", err, failure)
		}
		return r.Status(t.Context()).UncheckedConsumers
	}

	first := poll(kafka.GroupListing{Groups: []kafka.Group{{Name: "indexer"}}, Uninspected: 7}, nil)
	if first == nil || first.Groups != 7 || first.Since.IsZero() {
		t.Fatalf("got %+v, want 7 unchecked groups", first)
	}

	got := poll(kafka.GroupListing{}, errors.New("too slow"))
	if got == nil || got.Error != "too slow" || !got.Since.Equal(first.Since) {
		t.Errorf("got %+v, want the error, since %s", got, first.Since)
	}

	got = poll(kafka.GroupListing{Unanswered: []string{"indexer"}}, nil)
	if got == nil || got.Groups != 1 || len(passedOn) != 1 {
		t.Errorf("got %+v and the groups %+v, want one unchecked group, with its last offsets", got, passedOn)
	}

	if got := poll(kafka.GroupListing{}, nil); got != nil || len(passedOn) != 0 {
		t.Errorf("got %+v and the groups %+v, want neither", got, passedOn)
	}
}

func TestConsumers_StayIdleAfterLeaderChangeUntilTheyMove(t *testing.T) {
	now := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	stopped := now.Add(-time.Hour)
	c := &consumerMonitor{lastingProblems: func() map[string]time.Time {
		return map[string]time.Time{"consumer/indexer/idle": stopped}
	}}

	for i, tt := range []struct {
		done int64
		want time.Time
	}{{5, stopped}, {5, stopped}, {6, time.Time{}}} {
		topic := kafka.GroupTopic{Topic: "a", Behind: 9 - tt.done, Next: map[int32]int64{0: tt.done}, Ends: map[int32]int64{0: 9}}
		c.update([]kafka.Group{{Name: "indexer", Topics: []kafka.GroupTopic{topic}}}, now.Add(time.Duration(i)*time.Minute))

		if got := c.status()[0].IdleSince; !got.Equal(tt.want) {
			t.Errorf("poll %d: got it idle since %s, want %s", i, got, tt.want)
		}
	}
}

func TestDeadLetters_StayUnreadableAfterLeaderChange(t *testing.T) {
	c := &consumerMonitor{lastingProblems: func() map[string]time.Time {
		return map[string]time.Time{"consumer/indexer/letters-unread:dead": time.Now()}
	}}
	c.letters.topics = map[string]*letterTopic{"dead": {err: errors.New("too slow"), failingSince: time.Now()}}

	topic := kafka.GroupTopic{Topic: "a", Reports: map[int32]group.Report{0: {DeadLetters: "dead"}}}
	c.update([]kafka.Group{{Name: "indexer", Topics: []kafka.GroupTopic{topic}}}, time.Now())

	if got := c.status()[0].DeadLetters; len(got) != 1 || got[0].Error == "" {
		t.Errorf("got %+v, want the error at the first poll", got)
	}
}
