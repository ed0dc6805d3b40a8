package consumertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
)

var errBadRow = errors.New("the JSON column holds an array")

// mirror is the destination of a Sync whose table has every id.
type mirror struct {
	unloadable, unwritable, refused []int

	stored   map[int]bool
	stale    []int
	attempts int // at the unwritable and refused rows
}

func (m *mirror) sync() consumer.Sync[int, int] {
	m.stored = map[int]bool{}
	return consumer.Sync[int, int]{
		Table:   "public.products",
		Isolate: true,
		Load:    m.load,
		Upsert:  m.upsert,
		Delete:  func(context.Context, []consumer.Ref[int]) error { return nil },
		Stale: func(context.Context, int64) ([]int, error) {
			return slices.DeleteFunc(slices.Clone(m.stale), func(id int) bool { return m.stored[id] }), nil
		},
	}
}

func (m *mirror) load(_ context.Context, ids []int) (map[int]int, error) {
	rows := map[int]int{}
	for _, id := range ids {
		if slices.Contains(m.unloadable, id) {
			return nil, errBadRow
		}
		rows[id] = id
	}
	return rows, nil
}

func (m *mirror) upsert(_ context.Context, found []consumer.Item[int, int]) (err error) {
	for _, row := range found {
		switch {
		case slices.Contains(m.unwritable, row.ID):
			m.attempts++
			err = errors.Join(err, consumer.Failed(row.Message, errBadRow))
		case slices.Contains(m.refused, row.ID):
			m.attempts++
			err = errors.Join(err, consumer.Rejected(row.Message, errBadRow))
		default:
			m.stored[row.ID] = true
		}
	}
	return err
}

// row returns a change in partition 1.
func row(id int) kafkasync.Message {
	m := Change("products", "public.products", id)
	m.Partition = 1
	return m
}

func products(deadLetters string) consumer.Config {
	return consumer.Config{Topics: []string{"products"}, DeadLetters: deadLetters}
}

func (k *Kafka) wantOpen(want ...string) {
	k.t.Helper()

	var got []string
	for _, letter := range k.OpenDeadLetters() {
		got = append(got, string(letter.Key))
	}
	if !slices.Equal(got, want) {
		k.t.Errorf("got the open rows %q, want %q", got, want)
	}
}

func TestBadRow_IsFoundAlthoughItComesFirst(t *testing.T) {
	m := &mirror{unloadable: []int{13}}
	Run(t, products("dead"), m.sync(), func(k *Kafka) {
		k.Publish(row(13))
		k.Pass(10 * time.Minute)
		k.wantOpen() // it might be an outage

		k.Publish(row(14), row(15))
		k.Pass(10 * time.Minute)
		k.wantOpen("13")
		k.WantCommitted("products", 1, 3)
	})
}

func TestBadRow_HoldsUpOnlyTheOffset(t *testing.T) {
	m := &mirror{unwritable: []int{13}}
	Run(t, products(""), m.sync(), func(k *Kafka) {
		k.Publish(row(12), row(13))
		k.Pass(5 * time.Minute)

		before := m.attempts
		for id := 14; id < 1514; id++ {
			k.Publish(row(id))
		}
		k.Pass(time.Second)
		if len(m.stored) != 1501 || m.attempts > before+2 {
			t.Errorf("got %d rows and %d more attempts, want all good rows, and the bad one's backoff", len(m.stored), m.attempts-before)
		}

		k.Publish(row(13), row(1))
		k.Pass(time.Second)
		k.WantCommitted("products", 1, 1)
		if !k.report(1).Blocked || k.report(0).Blocked {
			t.Errorf("got the reports %+v and %+v, want only partition 1 blocked", k.report(0), k.report(1))
		}

		m.unwritable = nil
		k.Publish(row(13))
		k.Pass(time.Second)
		k.WantCommitted("products", 1, 1505)
		if k.report(1).Blocked || !m.stored[13] {
			t.Errorf("got the report %+v, want the row stored, and nothing blocked", k.report(1))
		}
	})
}

func TestBadRow_IsRepeatedAfterRestart(t *testing.T) {
	m := &mirror{unwritable: []int{13}}
	Run(t, products(""), m.sync(), func(k *Kafka) {
		k.Publish(row(13))
		k.Publish(row(14))
		k.Pass(time.Minute)

		m.unwritable = nil
		k.Restart()
		k.Pass(time.Second)
		k.WantCommitted("products", 1, 2)
		if !m.stored[13] {
			t.Error("got no row 13, want it stored")
		}
	})
}

func TestBadRows_FillAtMostTwoBatches(t *testing.T) {
	m := &mirror{}
	for id := range 50 {
		m.unwritable = append(m.unwritable, id)
	}

	cfg := products("")
	cfg.BatchSize = 5
	Run(t, cfg, m.sync(), func(k *Kafka) {
		for id := range 51 {
			k.Publish(row(id))
		}
		k.Pass(10 * time.Minute)
		if len(m.stored) > 0 {
			t.Errorf("got the rows %v, want the last one still unread", m.stored)
		}

		m.unwritable = nil
		k.Pass(time.Minute)
		k.WantCommitted("products", 1, 51)
	})
}

func TestBadRow_ThatKeepsChangingUsesUpItsRetries(t *testing.T) {
	m := &mirror{unwritable: []int{13}}
	Run(t, products("dead"), m.sync(), func(k *Kafka) {
		for range 20 {
			k.Publish(row(13))
			k.Pass(time.Second)
		}
		k.wantOpen("13")
		k.WantCommitted("products", 1, 20)
	})
}

func TestFailedMessage_OfCustomHandlerIsNotPassed(t *testing.T) {
	var handled []int64
	handler := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		if batch[0].Offset == 0 {
			return consumer.Failed(batch[0], errBadRow)
		}
		handled = append(handled, batch[0].Offset)
		return nil
	})

	Run(t, products(""), handler, func(k *Kafka) {
		k.Publish(row(13))
		k.Publish(row(14))
		k.Pass(time.Minute)
		if len(handled) > 0 || !k.report(1).Blocked {
			t.Errorf("got the offsets %d and the report %+v, want the partition blocked", handled, k.report(1))
		}
	})
}

func TestRejected_IsNotRetried(t *testing.T) {
	m := &mirror{refused: []int{13}}
	Run(t, products("dead"), m.sync(), func(k *Kafka) {
		k.Publish(row(13), row(14))
		k.Pass(time.Second)

		k.wantOpen("13")
		k.WantCommitted("products", 1, 2)
		if m.attempts != 1 {
			t.Errorf("got %d attempts, want 1", m.attempts)
		}
	})
}

func TestDeadLetter_IsOpenUntilItsRowSucceeds(t *testing.T) {
	m := &mirror{unwritable: []int{13, 14}}
	Run(t, products("dead"), m.sync(), func(k *Kafka) {
		older := k.Publish(row(13))[0]
		newer := k.Publish(row(13), row(14))[0]
		k.Pass(5 * time.Minute)
		k.Restart()

		before := m.attempts
		k.Publish(Twin(newer))
		k.Pass(time.Minute)
		k.wantOpen("14", "13")
		if m.attempts != before+1 || len(k.DeadLetters()) != 3 {
			t.Errorf("got %d attempts and %d letters, want 1 for the open row, and 3", m.attempts-before, len(k.DeadLetters()))
		}

		m.unwritable = nil
		k.Restart()
		k.Publish(Twin(older), row(15))
		k.wantOpen("14", "13")

		k.Publish(newer) // as a redrive does
		k.wantOpen("14")
	})
}

func TestDeadLetter_OfOpenRowIsRepeatedOnceAMinute(t *testing.T) {
	m := &mirror{refused: []int{13}}
	Run(t, products("dead"), m.sync(), func(k *Kafka) {
		var last kafkasync.Message
		update := func(times int) {
			for range times {
				last = k.Publish(row(13))[0]
				k.Pass(time.Second)
			}
		}
		wantNewestOf := func(letters int) {
			t.Helper()
			open := k.OpenDeadLetters()
			if got := len(k.DeadLetters()); got != letters || open[0].Headers["seq"] != fmt.Sprint(last.Seq) {
				t.Errorf("got %d letters and the open %v, want %d and the seq %d", got, open, letters, last.Seq)
			}
		}

		update(100)
		k.WantCommitted("products", 1, 100)
		k.Pass(30 * time.Second)
		wantNewestOf(3)

		update(2)
		k.Restart()
		wantNewestOf(4)

		update(2)
		m.refused = nil
		update(1)
		k.Pass(2 * time.Minute)
		k.wantOpen()
	})
}

func TestDeadLetter_OfSweepOutlastsTheRowOfItsKey(t *testing.T) {
	m := &mirror{refused: []int{13}, stale: []int{13}}
	Run(t, products("dead"), m.sync(), func(k *Kafka) {
		sweep := func(id int, since int64) {
			m := row(id)
			m.Op = kafkasync.Refreshed
			m.Sweep = since
			k.Publish(m)
		}

		sweep(1, 5)
		k.Publish(row(1))
		k.wantOpen("1")

		m.refused = nil
		sweep(2, 9)
		k.wantOpen()
	})
}

func TestDeadLetter_StaysOpenIfItsTopicFails(t *testing.T) {
	m := &mirror{refused: []int{13}}
	Run(t, products("dead"), m.sync(), func(k *Kafka) {
		k.Publish(row(13))
		m.refused = nil

		k.FailDeadLetters(errors.New("it is full"))
		k.Publish(row(13))
		k.Pass(time.Second)
		k.WantCommitted("products", 1, 2)
		k.wantOpen("13")

		k.FailDeadLetters(nil)
		k.Publish(row(13))
		k.wantOpen()
	})
}
