package apply

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// consumerFixture is a fixture whose handler gets its messages from a consumer, in partition 1.
type consumerFixture struct {
	*fixture

	kafka    *consumertest.Kafka
	messages int64

	respondMu sync.Mutex
	respond   func([]target.Document) error // decides whether a request succeeds
}

func withConsumer(t *testing.T, rows int, test func(*consumerFixture)) {
	r := &consumerFixture{respond: func([]target.Document) error { return nil }}
	cfg := consumer.Config{
		Topics:    []string{"t"},
		BatchSize: 200,
		RetryMax:  5 * time.Second,
		Logger:    slog.New(slog.DiscardHandler),
	}
	handle := func(ctx context.Context, cursor *group.Cursor, batch []kafkasync.Message) error {
		return r.handler.Apply(ctx, cursor, batch)
	}

	consumertest.Run(t, cfg.WithDelivery(group.Delivery{Handle: handle}), nil, func(k *consumertest.Kafka) {
		r.fixture = newFixture(t, rows)
		r.kafka = k
		r.writing.Target.Writer = r
		test(r)
	})
}

func (f *consumerFixture) Write(
	ctx context.Context, generation string, docs []target.Document,
) (map[string]error, error) {
	f.respondMu.Lock()
	respond := f.respond
	f.respondMu.Unlock()

	if err := respond(docs); err != nil {
		return nil, err
	}
	return f.fixture.Write(ctx, generation, docs)
}

func (f *consumerFixture) respondWith(respond func([]target.Document) error) {
	f.respondMu.Lock()
	defer f.respondMu.Unlock()
	f.respond = respond
}

// change sets a row in a transaction of its own, and returns the message to publish.
func (f *consumerFixture) change(i int, row string) kafkasync.Message {
	f.SetRows(i, i+1, row)
	m := singleRowMessage(i, f.messages)
	m.Topic, m.Partition, m.Value = "t", 1, []byte("{}")
	f.messages++
	return m
}

// update changes the rows in [from, to) to each of the values in turn.
func (f *consumerFixture) update(from, to int, values ...string) {
	var all []kafkasync.Message
	for _, row := range values {
		for i := from; i < to; i++ {
			all = append(all, f.change(i, row))
		}
	}
	f.kafka.Publish(all...)
}

// whileStopped makes a backlog of the messages that publish publishes.
func (f *consumerFixture) whileStopped(publish func()) {
	f.kafka.Stop()
	publish()
	f.kafka.Restart()
}

func (f *consumerFixture) requireCaughtUp() {
	f.t.Helper()
	ids, documents := f.handler.cfg.Memory.Used(), f.writing.Memory.Used()
	f.kafka.WantCommitted("t", 1, f.messages)
	if f.CountDifferences() > 0 || ids != 0 || documents != 0 {
		f.t.Errorf("got %d stale documents, and %d and %d bytes in use; want none",
			f.CountDifferences(), ids, documents)
	}
}

// requestSize returns how many documents the next request may have. It stores none.
func (f *consumerFixture) requestSize() (n int) {
	f.respondMu.Lock()
	previous := f.respond
	f.respondMu.Unlock()
	defer f.respondWith(previous)

	f.respondWith(func(docs []target.Document) error {
		n = len(docs)
		return target.ErrDataLost
	})
	_, _ = f.handler.cfg.Writer.Append(context.Background(), make([]target.Document, write.MaxKeys)) // fails on purpose
	return n
}

func hasDocument(docs []target.Document, i int) bool {
	return slices.Contains(target.IDs(docs), memtest.Key(i))
}

func TestBacklog_WritesEachDocumentOnceAndAwaitsAllCommits(t *testing.T) {
	withConsumer(t, 12500, func(r *consumerFixture) {
		r.whileStopped(func() { r.update(0, 12500, "a", "b", "c") })
		r.kafka.Pass(time.Second)

		r.requireCaughtUp()
		if r.Writes != 12500 || len(r.Awaited) != 3*12500 || r.Docs[memtest.Key(0)].Version != 2*(10+2*12500) {
			t.Errorf("got %d writes, %d awaited commits and the version %d, want 12500, %d and %d",
				r.Writes, len(r.Awaited), r.Docs[memtest.Key(0)].Version, 3*12500, 2*(10+2*12500))
		}
	})
}

func TestBacklog_CommitsOnlyWhatIsWritten(t *testing.T) {
	for name, want := range map[string]int64{"updates": 2000, "a truncate first": 0} {
		t.Run(name, func(t *testing.T) {
			withConsumer(t, 5000, func(r *consumerFixture) {
				r.Loading = time.Second
				var all []kafkasync.Message
				for i := range 10000 {
					all = append(all, r.change(i%5000, "new"))
				}
				if want == 0 {
					all[0].Op, all[0].Key = kafkasync.Truncated, nil
				}

				r.whileStopped(func() { r.kafka.Publish(all...) })
				r.kafka.Pass(1500 * time.Millisecond)
				r.kafka.Restart()
				r.kafka.WantCommitted("t", 1, want)

				r.kafka.Pass(time.Minute)
				r.requireCaughtUp()
			})
		})
	}
}

func TestProgress_ForgetsBatchThatAnotherProcessHasFinished(t *testing.T) {
	withConsumer(t, 10, func(r *consumerFixture) {
		r.update(0, 5, "written")
		r.kafka.Pass(time.Second)

		r.respondWith(func([]target.Document) error { return errors.New("the target is down") })
		r.update(5, 10, "failing")
		r.kafka.Pass(time.Second)

		if got := r.handler.Progress([]consumer.PartitionStatus{{Partition: 1, Done: 5}}); got.Unfinished == 0 {
			t.Errorf("while the batch fails: got %+v, want an unfinished message", got)
		}
		got := r.handler.Progress([]consumer.PartitionStatus{{Partition: 1, Done: 10}})
		if got.Unfinished != 0 || got.Lag != 0 {
			t.Errorf("once the partition is past the batch: got %+v, want no lag", got)
		}
	})
}

func TestProgress_AllowsForTurnOfDelayMessage(t *testing.T) {
	const delay = 5 * time.Minute

	for late, want := range map[time.Duration]time.Duration{3 * time.Second: 0, time.Minute: 57 * time.Second} {
		withConsumer(t, 1, func(r *consumerFixture) {
			r.respondWith(func([]target.Document) error { return errors.New("the target is down") })
			m := r.change(0, "failing")
			m.Delayed = delay
			m.Committed = time.Now().Add(time.Second - delay - late)

			r.kafka.Publish(m)
			r.kafka.Pass(time.Second)

			got := r.handler.Progress([]consumer.PartitionStatus{{Partition: 1}}).Lag
			if got.Round(time.Second) != want {
				t.Errorf("%s late: got a lag of %s, want %s", late, got, want)
			}
		})
	}
}

func TestRateLimit_KeepsRequestsLargeAndHonorsRetryAfter(t *testing.T) {
	for _, every := range []time.Duration{time.Second, time.Minute} {
		withConsumer(t, 5000, func(r *consumerFixture) {
			var accepted, rejected time.Time
			r.respondWith(func([]target.Document) error {
				if time.Since(rejected) < every {
					t.Errorf("got a request %s after a 429, want none within the Retry-After of %s",
						time.Since(rejected), every)
				}
				if time.Since(accepted) >= every {
					accepted = time.Now()
					return nil
				}
				rejected = time.Now()
				header := http.Header{"Retry-After": {fmt.Sprint(every.Seconds())}}
				return target.WithHTTPStatus(errors.New("429"), http.StatusTooManyRequests, header)
			})

			r.update(0, 1, "edit")
			r.update(1, 3, "edit")
			r.update(3, 5000, "new")
			r.kafka.Pass(8 * every)

			r.requireCaughtUp()
			if r.Writes != 5000 {
				t.Errorf("got %d writes, want each of 5000 documents once", r.Writes)
			}
		})
	}
}

func TestFailingDocument_IsNamedAndHoldsUpNoOther(t *testing.T) {
	withConsumer(t, 3000, func(r *consumerFixture) {
		r.respondWith(func(docs []target.Document) error {
			if hasDocument(docs, 442) {
				return errors.New("500")
			}
			return nil
		})

		r.whileStopped(func() { r.update(0, 3000, "new") })
		r.kafka.Pass(time.Minute)
		r.kafka.WantCommitted("t", 1, 400)
		status := fmt.Sprint(r.kafka.Status().Partitions)
		if r.CountDifferences() != 1 || !strings.Contains(status, memtest.Key(442)) {
			t.Errorf("got %d stale documents and %s, want one, which is named", r.CountDifferences(), status)
		}

		for i := range write.MaxStrikes {
			r.update(i, i+1, "edit")
			r.kafka.Pass(6 * time.Second)
		}
		r.kafka.WantCommitted("t", 1, r.messages)
		got := r.handler.cfg.state().Rejected
		if len(got) != 1 || got[0].ID != memtest.Key(442) || r.requestSize() < write.MaxKeys/2 {
			t.Errorf("got %v and requests of %d, want the document rejected, and large requests", got, r.requestSize())
		}

		r.respondWith(func([]target.Document) error { return nil })
		failing := target.NewDocuments(write.FailingIDs(r.handler.cfg.state()), 1<<20)
		err := r.handler.cfg.Writer.Write(context.Background(), failing)
		r.requireCaughtUp()
		if err != nil || len(r.handler.cfg.state().Rejected) > 0 {
			t.Errorf("after the cause has ended: got %v and the rejections %v, want none",
				err, r.handler.cfg.state().Rejected)
		}
	})
}

func TestOutage_NamesNoDocument(t *testing.T) {
	withConsumer(t, 10, func(r *consumerFixture) {
		r.respondWith(func([]target.Document) error {
			return target.OutageError{Err: errors.New("the index is closed")}
		})
		r.update(7, 8, "new")
		r.kafka.Pass(time.Minute)

		status := fmt.Sprint(r.kafka.Status().Partitions)
		if !strings.Contains(status, "the index is closed") || strings.Contains(status, "the document") {
			t.Errorf("got %s, want the cause, and no document", status)
		}

		r.respondWith(func([]target.Document) error { return nil })
		r.kafka.Pass(time.Minute)
		r.requireCaughtUp()
	})
}

func TestOutage_RejectsNothing(t *testing.T) {
	for name, respond := range map[string]func([]target.Document) error{
		"all requests fail": func([]target.Document) error { return errors.New("500") },
		"a shard is down": func(docs []target.Document) error {
			if hasDocument(docs, 0) {
				return target.WithHTTPStatus(errors.New("503"), http.StatusServiceUnavailable, nil)
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			withConsumer(t, 10, func(r *consumerFixture) {
				r.respondWith(respond)
				for i := range 10 {
					r.update(i, i+1, "new")
					r.kafka.Pass(20 * time.Second)
					// A write for another partition.
					_ = r.handler.cfg.Writer.Write(context.Background(),
						[]target.Document{{ID: memtest.Key(9), Version: 2}})
				}
				r.kafka.WantCommitted("t", 1, 0)

				r.respondWith(func([]target.Document) error { return nil })
				r.kafka.Pass(10 * time.Second)
				r.requireCaughtUp()
			})
		})
	}
}

func TestLockedRow_DelaysNoEdit(t *testing.T) {
	withConsumer(t, 20, func(r *consumerFixture) {
		r.respondWith(func(docs []target.Document) error {
			if hasDocument(docs, 0) && wait.For(context.Background(), 10*time.Second) {
				return errors.New("lock timeout")
			}
			return nil
		})

		r.update(0, 1, "new")
		for i := 1; i < 20; i++ {
			r.handler.smallTxns.Add(&r.kafka.Publish(r.change(i, "edit"))[0])
			r.kafka.Pass(2 * time.Second)
			if r.CountDifferences() != 1 {
				t.Errorf("edit %d: got %d stale documents, want only the locked one", i, r.CountDifferences())
			}
		}
	})
}
