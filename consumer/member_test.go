package consumer

import (
	"context"
	"log/slog"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// scriptedClient is a group member without partitions, whose polls return the given events.
type scriptedClient struct {
	group.Client

	events []any
}

func (c *scriptedClient) Poll(time.Duration) (any, error) {
	event := c.events[0]
	c.events = c.events[1:]
	return event, nil
}

func (*scriptedClient) Assign([]rdkafka.Position) ([]group.PartitionReader, error) { return nil, nil }

func (*scriptedClient) Unassign([]rdkafka.Position) error { return nil }

func TestMember_FencedInstanceRejoinsOnlyAfterExpiredSession(t *testing.T) {
	refused := func(code ck.ErrorCode) any { return rdkafka.Committed{Err: ck.NewError(code, "", false)} }
	unknown, fenced := refused(ck.ErrUnknownMemberID), refused(ck.ErrFencedInstanceID)

	tests := map[string]struct {
		events  []any
		rejoins bool
	}{
		"a second process":                   {[]any{fenced}, false},
		"a second process after a rebalance": {[]any{refused(ck.ErrIllegalGeneration), fenced}, false},
		"a second process after a rejoin":    {[]any{unknown, rdkafka.Assigned{}, fenced}, false},
		"lost partitions":                    {[]any{rdkafka.Revoked{Lost: true}, fenced}, true},
		"a freeze in a rebalance":            {[]any{rdkafka.Revoked{}, unknown, fenced}, true},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			c, err := New(Config{
				Brokers: []string{"127.0.0.1:1"}, Topics: []string{"t"}, Name: "indexer", Instance: "pod-1",
				Logger: slog.New(slog.DiscardHandler),
			})
			if err != nil {
				t.Fatal(err)
			}

			ignore := HandlerFunc(func(context.Context, []kafkasync.Message) error { return nil })
			m := newGroupMember(newRun(c, ignore), &scriptedClient{events: test.events})
			for range test.events {
				_, err = m.PollGroup(t.Context(), 0)
			}

			if err == nil || isTransient(err) != test.rejoins {
				t.Errorf("got %v, want an error after which the consumer rejoins: %t", err, test.rejoins)
			}
		})
	}
}
