package consumertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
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

func TestDeduplication_HidesNoInstantMessage(t *testing.T) {
	// A word is a message's op and seq. An apostrophe marks a delay message.
	for sent, want := range map[string]string{
		"c1 u2 c1' u2'": "c 5",
		"c1 u2":         "c 4",
		"c1 r2":         "c 4",
		"c1 d2 c1'":     "d 4",
		"c1 d2 d2'":     "d 5",
		"c1 d2 u3":      "c 6",
		"d1 c2 u3":      "c 6",
		"c1' u2":        "u 4",
		"u1 d2'":        "u 5",
		"u1 u3' d2":     "d 7",
		"c1' u2'":       "u' 5",
	} {
		var got []string
		h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
			for _, m := range batch {
				got = append(got, fmt.Sprint(m.Op, strings.Repeat("'", min(1, int(m.Delayed))), " ", consumer.Version(&m)))
			}
			return nil
		})

		var messages []kafkasync.Message
		for word := range strings.FieldsSeq(sent) {
			m := changes(1)[0]
			m.Op = kafkasync.Op(word[0])
			m.Seq = int64(word[1] - '0')
			if strings.HasSuffix(word, "'") {
				m = Twin(m)
			}
			messages = append(messages, m)
		}

		Run(t, consumer.Config{Topics: []string{"products"}}, h, func(k *Kafka) { publishAsOneBatch(k, messages...) })
		if len(got) != 1 || got[0] != want {
			t.Errorf("%s: got the ops and versions %q, want only %q", sent, got, want)
		}
	}
}

// The failed attempt may have stored its version, as when it deletes a rejected document's old
// copy.
func TestDeduplication_RedriveKeepsMergedVersion(t *testing.T) {
	var versions []int64
	h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		versions = append(versions, consumer.Version(&batch[0]))
		return consumer.Rejected(batch[0], errors.New("invalid"))
	})

	Run(t, consumer.Config{Topics: []string{"products"}, DeadLetters: "dead"}, h, func(k *Kafka) {
		m := changes(1)[0]
		m.Seq = 1
		publishAsOneBatch(k, m, Twin(m))
		k.Redrive(k.OpenDeadLetters()...)
	})

	if want := []int64{3, 3}; !slices.Equal(versions, want) {
		t.Errorf("got the versions %v, want %v", versions, want)
	}
}

func TestSync_MergesTrackedChangesAndBuriesNoValues(t *testing.T) {
	h := consumer.Sync[string, int]{
		Table:  "public.orders",
		Load:   func(context.Context, []string) (map[string]int, error) { return nil, nil },
		Upsert: func(context.Context, []consumer.Item[string, int]) error { return nil },
		Delete: func(_ context.Context, refs []consumer.Ref[string]) error {
			return consumer.Failed(refs[0].Message, errors.New("down"))
		},
		KeepStale: true,
	}

	Run(t, ordersConfig("dead"), h, func(k *Kafka) {
		k.Publish(stepOf("a", 1), stepOf("a", 2), stepOf("a", 3))
		k.Pass(time.Hour)

		if got := k.DeadLetters(); len(got) != 1 || got[0].Headers["changes"] != "" {
			t.Errorf("got %v, want one letter without changes", got)
		}
	})
}
