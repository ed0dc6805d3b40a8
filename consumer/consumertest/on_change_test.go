package consumertest

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

type trackedStep struct {
	Step int `json:"step"`
}

// stepOf returns the change that takes a row to a step. All rows are in partition 1.
func stepOf(row string, step int) kafkasync.Message {
	m := WithChanges(Change("orders", "public.orders", row), trackedStep{step - 1}, trackedStep{step})
	m.Partition = 1
	m.Pos = fmt.Sprint("0/", step)
	return m
}

// effects records the changes that have succeeded, as "a1", and the gaps.
type effects struct {
	mu      sync.Mutex
	done    []string
	gaps    []consumer.Gap
	failing map[string]error // by change, or "gap"
	pause   time.Duration
}

func (e *effects) handler() consumer.OnChange[string, trackedStep] {
	return consumer.OnChange[string, trackedStep]{
		Table: "public.orders",
		Change: func(ctx context.Context, c consumer.Change[string, trackedStep]) error {
			wait.For(ctx, e.pause)
			e.mu.Lock()
			defer e.mu.Unlock()

			name := fmt.Sprint(c.RowID, c.New.Step)
			if e.failing[name] == nil {
				e.done = append(e.done, name)
			}
			return e.failing[name]
		},
		Gap: func(_ context.Context, g consumer.Gap) error {
			e.mu.Lock()
			defer e.mu.Unlock()

			if e.failing["gap"] == nil {
				e.gaps = append(e.gaps, g)
			}
			return e.failing["gap"]
		},
	}
}

// fail replaces the calls that fail.
func (e *effects) fail(names ...string) {
	e.mu.Lock()
	defer e.mu.Unlock()

	e.failing = map[string]error{}
	for _, name := range names {
		e.failing[name] = errors.New("the webhook is down")
	}
}

// want checks the changes since its last call.
func (e *effects) want(t *testing.T, want string) {
	t.Helper()
	if got := strings.Join(e.done, " "); got != want {
		t.Errorf("got the changes %q, want %q", got, want)
	}
	e.done = nil
}

func ordersConfig(deadLetters string) consumer.Config {
	return consumer.Config{Topics: []string{"orders"}, Start: consumer.Earliest(), DeadLetters: deadLetters}
}

func wantOpen(t *testing.T, k *Kafka, want int) []DeadLetter {
	t.Helper()
	open := k.OpenDeadLetters()
	if len(open) != want {
		t.Fatalf("got %d open dead letters, want %d", len(open), want)
	}
	return open
}

func TestOnChange_GetsTypedValues(t *testing.T) {
	type page struct {
		Slug   string
		Parent *int64 `json:"parent_id"`
	}

	var got []consumer.Change[int, page]
	h := consumer.OnChange[int, page]{
		Table: "public.orders",
		Change: func(_ context.Context, c consumer.Change[int, page]) error {
			c.ID = ""
			c.Message = kafkasync.Message{}
			got = append(got, c)
			return nil
		},
		Gap: func(context.Context, consumer.Gap) error { return nil },
	}

	first, moved := page{Slug: "a"}, page{Slug: "a", Parent: new(int64(7))}
	Run(t, ordersConfig(""), h, func(k *Kafka) {
		k.Publish(
			WithChanges(Insert("orders", "public.orders", 1), page{}, first),
			WithChanges(Change("orders", "public.orders", 1), first, first),
			WithChanges(Change("orders", "public.orders", 1), first, moved),
			WithChanges(Delete("orders", "public.orders", 1), moved, page{}),
		)
	})

	want := []consumer.Change[int, page]{
		{RowID: 1, New: first, Columns: []string{"Slug"}},
		{RowID: 1, New: page{Parent: moved.Parent}, Columns: []string{"parent_id"}},
		{RowID: 1, Old: moved, Columns: []string{"Slug", "parent_id"}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOnChange_GetsDelayMessagesOnlyOnRequest(t *testing.T) {
	for delayed, want := range map[bool]string{false: "a1", true: "a1 a1"} {
		var e effects
		h := e.handler()
		h.Delayed = delayed

		Run(t, ordersConfig(""), h, func(k *Kafka) { k.Publish(Twin(k.Publish(stepOf("a", 1))[0])) })
		e.want(t, want)
	}
}

func TestOnChange_FailedChangeHoldsUpOnlyItsRow(t *testing.T) {
	var e effects
	e.fail("a1")

	Run(t, ordersConfig(""), e.handler(), func(k *Kafka) {
		k.Publish(stepOf("b", 1), stepOf("a", 1), stepOf("a", 2), stepOf("b", 2))
		k.Pass(time.Hour)
		k.Publish(stepOf("a", 3), stepOf("b", 3))
		k.Pass(time.Second)
		e.want(t, "b1 b2 b3")
		k.WantCommitted("orders", 1, 1)

		e.fail()
		k.Pass(time.Minute)
		e.want(t, "a1 a2 a3")
		k.WantCommitted("orders", 1, 6)
	})
}

func TestOnChange_KeepsOrderAcrossDeadLetters(t *testing.T) {
	var e effects
	e.fail("a1")

	Run(t, ordersConfig("dead"), e.handler(), func(k *Kafka) {
		k.Publish(stepOf("a", 1), stepOf("a", 2))
		k.Pass(time.Hour)
		k.Restart()
		e.fail()

		sent := k.Publish(stepOf("a", 3), stepOf("b", 1), Change("orders", "public.orders", "a"))
		k.Publish(Twin(sent[0]))
		k.Pass(time.Second)
		e.want(t, "b1")
		open := wantOpen(t, k, 3)

		k.Redrive(open[2], open[1])
		e.want(t, "")

		k.Redrive(open[0])
		k.Publish(stepOf("a", 4))
		e.want(t, "a1")

		k.Redrive(open[1], open[2])
		k.Redrive(wantOpen(t, k, 1)...)
		k.Publish(stepOf("a", 5))
		e.want(t, "a2 a3 a4 a5")
		wantOpen(t, k, 0)
	})
}

// The replay of the first change has a higher seq than the letter of the second.
func TestOnChange_ReplayKeepsPlaceOfDeadLetter(t *testing.T) {
	var e effects
	e.fail("a1")

	Run(t, ordersConfig("dead"), e.handler(), func(k *Kafka) {
		k.Publish(stepOf("a", 1), stepOf("a", 2))
		k.Pass(time.Hour)
		k.Publish(stepOf("a", 1))
		k.Restart()
		e.fail()

		k.Redrive(wantOpen(t, k, 2)...)
		e.want(t, "a1 a2")
		wantOpen(t, k, 0)
	})
}

func TestOnChange_OneRedriveServesChangesAndDelayMessages(t *testing.T) {
	var e effects
	e.fail("a1")
	h := e.handler()
	h.Delayed = true

	Run(t, ordersConfig("dead"), h, func(k *Kafka) {
		sent := k.Publish(stepOf("a", 1), stepOf("a", 2))
		k.Pass(time.Hour)
		k.Publish(Twin(sent[0]), stepOf("a", 3), Twin(sent[1]))
		k.Redrive(wantOpen(t, k, 5)[0])
		e.fail()

		k.Redrive(wantOpen(t, k, 5)...)
		e.want(t, "a1 a2 a1 a3 a2")
		wantOpen(t, k, 0)
	})
}

func TestOnChange_DiscardFreesRow(t *testing.T) {
	var e effects
	e.fail("a1")

	Run(t, ordersConfig("dead"), e.handler(), func(k *Kafka) {
		k.Publish(stepOf("a", 1))
		k.Pass(time.Hour + time.Second)
		k.Discard(wantOpen(t, k, 1)...)

		k.Publish(stepOf("a", 2))
		k.Pass(time.Second)
		e.want(t, "a2")
		wantOpen(t, k, 0)
	})
}

func TestOnChange_LetterIsAddressedAndQuotesNoValue(t *testing.T) {
	var e effects
	Run(t, ordersConfig("dead"), e.handler(), func(k *Kafka) {
		type mistyped struct{ Step string }
		k.Publish(WithChanges(Change("orders", "public.orders", "a"), mistyped{}, mistyped{"secret"}))

		headers := wantOpen(t, k, 1)[0].Headers
		if headers["for"] != "test" || headers["dead-attempts"] != "1" || strings.Contains(headers["dead-error"], "secret") {
			t.Errorf("got %v, want a letter for this consumer after one attempt, whose error has no value", headers)
		}
	})
}

func TestOnChange_WaitsWhileDeadLettersAreUnknown(t *testing.T) {
	var e effects
	e.fail("a1")

	Run(t, ordersConfig("dead"), e.handler(), func(k *Kafka) {
		k.Publish(stepOf("a", 1))
		k.Pass(time.Hour)

		errDenied := errors.New("denied")
		k.Stop()
		k.broker.scanner.Refuse(errDenied)
		k.Restart()

		k.Publish(stepOf("a", 2))
		k.Pass(time.Hour)
		k.WantFailing("orders", 1, errDenied)

		k.broker.scanner.Refuse(nil)
		k.Pass(time.Minute)
		e.want(t, "")
		wantOpen(t, k, 2)
	})
}

func TestOnChange_BuriesNoChangeThatCouldBeForgotten(t *testing.T) {
	var e effects
	e.fail("a1")

	Run(t, ordersConfig("dead"), e.handler(), func(k *Kafka) {
		k.Publish(stepOf("a", 1))
		k.Pass(time.Hour)

		letter := wantOpen(t, k, 1)[0]
		for i := range deadletter.MaxRows / 2 {
			letter.Key = fmt.Append(nil, i)
			k.broker.Append("dead", 0, grouptest.Record{Key: letter.Key, Headers: letter.record().Headers})
		}

		e.fail("b1")
		k.Publish(stepOf("a", 2), stepOf("b", 1))
		k.Pass(10 * time.Minute)
		k.WantCommitted("orders", 1, 2)
	})
}

func TestOnChange_StopsBetweenSlowChanges(t *testing.T) {
	e := effects{pause: 20 * time.Second}
	Run(t, ordersConfig(""), e.handler(), func(k *Kafka) {
		k.Publish(stepOf("a", 1), stepOf("a", 2), stepOf("a", 3), stepOf("a", 4), stepOf("a", 5), stepOf("a", 6))
		k.Pass(70 * time.Second)
		k.WantCommitted("orders", 1, 3)
		if slices.ContainsFunc(k.Status().Partitions, func(p consumer.PartitionStatus) bool { return p.Stuck }) {
			t.Error("got a stuck partition, want none while changes succeed")
		}

		k.Restart()
		k.Pass(time.Minute)
		e.want(t, "a1 a2 a3 a4 a5 a6")
	})
}

func TestOnChange_IsToldOfEveryGap(t *testing.T) {
	at := rdkafka.KeyOf("orders", 1)
	moveOffset := func(k *Kafka, metadata string) {
		to := at.At(3)
		to.Metadata = metadata
		k.broker.group().SetCommitted(to)
	}

	for name, c := range map[string]struct {
		whileStopped func(*Kafka)
		want         consumer.Gap
		then         string
	}{
		"retention": {func(k *Kafka) { k.DeleteBefore("orders", 1, 3) }, consumer.Gap{From: 1, To: 3}, "a4"},
		"a skip":    {func(k *Kafka) { moveOffset(k, group.Report{OnChange: true, ReadTo: 1}.String()) }, consumer.Gap{From: 1, To: 3}, "a4"},
		"a tool":    {func(k *Kafka) { moveOffset(k, "") }, consumer.Gap{From: 3, To: 3}, "a4"},
		"expiry":    {func(k *Kafka) { k.broker.group().ExpireOffsets() }, consumer.Gap{To: 4}, ""},
		"a sweep": {func(k *Kafka) {
			sweep := k.Sweep("orders", "public.orders", "a")
			sweep.Partition = 1
			k.Publish(sweep)
		}, consumer.Gap{From: 4, To: 4}, "a2 a3 a4"},
		"a truncate": {func(k *Kafka) { k.Publish(Truncate("orders", "public.orders")[1]) }, consumer.Gap{From: 4, To: 4, Truncated: true}, "a2 a3 a4"},
	} {
		t.Run(name, func(t *testing.T) {
			var e effects
			cfg := ordersConfig("")
			cfg.Start = consumer.Latest()

			Run(t, cfg, consumer.Tables{"public.orders": e.handler()}, func(k *Kafka) {
				k.Publish(stepOf("a", 1))
				k.Stop()
				e.want(t, "a1")
				k.Publish(stepOf("a", 2), stepOf("a", 3), stepOf("a", 4))
				c.whileStopped(k)
				k.Pass(time.Minute)

				e.fail("gap")
				k.Restart()
				k.Pass(time.Minute)
				k.WantFailing("orders", 1, e.failing["gap"])

				k.Restart()
				e.fail()
				k.Pass(time.Minute)
				k.Restart()
				k.Pass(time.Minute)
			})

			e.want(t, c.then)
			if len(e.gaps) != 1 || e.gaps[0].Cause == "" {
				t.Fatalf("got the gaps %+v, want one with a cause", e.gaps)
			}

			want := c.want
			want.Table, want.Topic, want.Partition, want.Cause = "public.orders", "orders", 1, e.gaps[0].Cause
			if e.gaps[0] != want {
				t.Errorf("got %+v, want %+v", e.gaps[0], want)
			}
		})
	}
}

func TestOnChange_RefusesWhatBreaksItsGuarantees(t *testing.T) {
	h := new(effects).handler()
	noGap := h
	noGap.Gap = nil

	for want, c := range map[string]struct {
		edit    func(*consumer.Config)
		handler consumer.Handler
	}{
		"needs Config.Start":   {func(c *consumer.Config) { c.Start = consumer.Start{} }, consumer.Tables{h.Table: h}.SkipOthers()},
		"Config.Overtake":      {func(c *consumer.Config) { c.Overtake = true }, h},
		"Config.OnGap":         {func(c *consumer.Config) { c.OnGap = h.Gap }, h},
		"OnChange.Gap":         {func(*consumer.Config) {}, noGap},
		"OnChange.Table":       {func(*consumer.Config) {}, consumer.Tables{"public.other": h}},
		"another kind":         {func(*consumer.Config) {}, consumer.Tables{h.Table: h, "public.other": consumer.HandlerFunc(h.Handle)}},
		"be the type of a row": {func(*consumer.Config) {}, consumer.OnChange[int, int]{}},
	} {
		cfg := ordersConfig("")
		c.edit(&cfg)
		Run(t, cfg, c.handler, func(k *Kafka) {
			if err := k.WantError(); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		})
	}
}

func TestOnChange_RefusesWrapperThatHidesIt(t *testing.T) {
	var e effects
	Run(t, ordersConfig(""), consumer.HandlerFunc(e.handler().Handle), func(k *Kafka) {
		k.Publish(stepOf("a", 1))
		if got := fmt.Sprint(k.Status().Partitions[1].Failing); !strings.Contains(got, "Unwrap") {
			t.Errorf("got %s, want an error that names Unwrap", got)
		}
	})
	e.want(t, "")
}
