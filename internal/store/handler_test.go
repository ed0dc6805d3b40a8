package store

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
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// consumerFixture is a passFixture whose handler gets its messages from a consumer, in partition 1.
type consumerFixture struct {
	*passFixture

	kafka    *consumertest.Kafka
	messages int64

	respondMu sync.Mutex
	respond   func([]target.Document) error // decides whether a request succeeds
}

func withConsumer(t *testing.T, rows int, test func(*consumerFixture)) {
	r := &consumerFixture{respond: func([]target.Document) error { return nil }}
	cfg := consumer.Config{Topics: []string{"t"}, BatchSize: 200, RetryMax: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	handle := func(ctx context.Context, batch []kafkasync.Message) error {
		return r.generation.handler.Handle(ctx, batch)
	}
	consumertest.Run(t, cfg.WithDelivery(group.Delivery{Cursors: true}), consumer.HandlerFunc(handle), func(k *consumertest.Kafka) {
		r.passFixture, r.kafka = newPassFixture(t, rows), k
		r.generation.target.Writer = r
		r.generation.store.answer.Store(&record.Answer{Record: r.record})
		test(r)
	})
}

func (r *consumerFixture) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	r.respondMu.Lock()
	respond := r.respond
	r.respondMu.Unlock()
	if err := respond(docs); err != nil {
		return nil, err
	}
	return r.passFixture.Write(ctx, generation, docs)
}

func (r *consumerFixture) respondWith(respond func([]target.Document) error) {
	r.respondMu.Lock()
	defer r.respondMu.Unlock()
	r.respond = respond
}

// change sets a row in a transaction of its own, and returns the message to publish.
func (r *consumerFixture) change(i int, row string) kafkasync.Message {
	r.setRows(i, i+1, row)
	m := singleRowMessage(i, r.messages)
	m.Topic, m.Partition, m.Value = "t", 1, []byte("{}")
	r.messages++
	return m
}

// update changes the rows in [from, to) to each of the values in turn.
func (r *consumerFixture) update(from, to int, values ...string) {
	var all []kafkasync.Message
	for _, row := range values {
		for i := from; i < to; i++ {
			all = append(all, r.change(i, row))
		}
	}
	r.kafka.Publish(all...)
}

// whileStopped makes a backlog of the messages that publish publishes.
func (r *consumerFixture) whileStopped(publish func()) {
	r.kafka.Stop()
	publish()
	r.kafka.Restart()
}

func (r *consumerFixture) wantCurrent() {
	r.t.Helper()
	memory := r.generation.store.cfg.Memory
	if r.kafka.WantCommitted("t", 1, r.messages); r.countDifferences() > 0 || memory.ids.used != 0 || memory.documents.used != 0 {
		r.t.Errorf("got %d stale documents, and %d and %d bytes in use; want none", r.countDifferences(), memory.ids.used, memory.documents.used)
	}
}

func hasDocument(docs []target.Document, i int) bool { return slices.Contains(idsOf(docs), key(i)) }

func TestBacklog_WritesEachDocumentOnceAndAwaitsAllCommits(t *testing.T) {
	withConsumer(t, 12500, func(r *consumerFixture) {
		r.whileStopped(func() { r.update(0, 12500, "a", "b", "c") })
		r.kafka.Pass(time.Second)
		if r.wantCurrent(); r.writes != 12500 || len(r.awaited) != 3*12500 || r.docs[key(0)].Version != 2*(10+2*12500) {
			t.Errorf("got %d writes, %d awaited commits and the version %d", r.writes, len(r.awaited), r.docs[key(0)].Version)
		}
	})
}

func TestBacklog_CommitsOnlyWhatIsWritten(t *testing.T) {
	for name, want := range map[string]int64{"updates": 2000, "a truncate first": 0} {
		t.Run(name, func(t *testing.T) {
			withConsumer(t, 5000, func(r *consumerFixture) {
				r.loading = time.Second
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
				r.wantCurrent()
			})
		})
	}
}

func TestRateLimit_KeepsRequestsLargeAndHonorsRetryAfter(t *testing.T) {
	for _, every := range []time.Duration{time.Second, time.Minute} {
		withConsumer(t, 5000, func(r *consumerFixture) {
			var accepted, refused time.Time
			r.respondWith(func([]target.Document) error {
				if time.Since(refused) < every {
					t.Errorf("got a request %s after a Retry-After of %s", time.Since(refused), every)
				}
				if time.Since(accepted) >= every {
					accepted = time.Now()
					return nil
				}
				refused = time.Now()
				return target.WithHTTPStatus(errors.New("429"), http.StatusTooManyRequests, http.Header{"Retry-After": {fmt.Sprint(every.Seconds())}})
			})
			r.update(0, 1, "edit")
			r.update(1, 3, "edit")
			r.update(3, 5000, "new")
			r.kafka.Pass(8 * every)
			if r.wantCurrent(); r.writes != 5000 {
				t.Errorf("got %d writes, want each of 5000 documents once", r.writes)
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
		if status := fmt.Sprint(r.kafka.Status().Partitions); r.countDifferences() != 1 || !strings.Contains(status, key(442)) {
			t.Errorf("got %d stale documents and %s, want one, which is named", r.countDifferences(), status)
		}
		for i := range maxStrikes {
			r.update(i, i+1, "edit")
			r.kafka.Pass(6 * time.Second)
		}
		r.kafka.WantCommitted("t", 1, r.messages)
		if got := r.generation.cachedRaftState().Refused; len(got) != 1 || got[0].ID != key(442) || r.generation.limiter.size.Get() < maxKeys/2 {
			t.Errorf("got %v and requests of %d, want the document rejected, and large requests", got, r.generation.limiter.size.Get())
		}
		r.respondWith(func([]target.Document) error { return nil })
		err := r.run(context.Background(), (&filler{gen: r.generation}).retryRejectedDocuments)
		if r.wantCurrent(); err != nil || len(r.generation.cachedRaftState().Refused) > 0 {
			t.Errorf("got %v and %v after the cause has ended", err, r.generation.cachedRaftState().Refused)
		}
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
					_ = r.generation.write(context.Background(), []target.Document{{ID: key(9), Version: 2}}) // another partition
				}
				r.kafka.WantCommitted("t", 1, 0)
				r.respondWith(func([]target.Document) error { return nil })
				r.kafka.Pass(10 * time.Second)
				r.wantCurrent()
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
			r.generation.handler.smallTxns.Add(&r.kafka.Publish(r.change(i, "edit"))[0])
			if r.kafka.Pass(2 * time.Second); r.countDifferences() != 1 {
				t.Errorf("edit %d waits for the locked row", i)
			}
		}
	})
}

func TestMemory_IsSharedAmongHangingWrites(t *testing.T) {
	withPassFixture(t, 1000, func(t *testing.T, r *passFixture) {
		r.nextReport()
		r.setRows(0, 1000, strings.Repeat("x", 4000))
		const writes = 48
		var held int
		var hang func(depth int) error
		hang = func(depth int) error {
			ids, _, _ := r.Keys(t.Context(), "", maxKeys)
			return r.generation.loader.loadHoldingSemaphore(t.Context(), newDocumentsWithVersion(ids, 4), func(docs []target.Document, _ map[string]error) error {
				if held += len(docs) * len(docs[0].Body); depth == writes {
					return errTargetBusy
				}
				return hang(depth + 1)
			})
		}
		if err := hang(1); !errors.Is(err, errTargetBusy) || held > poolBytes+writes*minBytes {
			t.Errorf("got %v and %d MiB of documents, want about %d", err, held>>20, poolBytes>>20)
		}
	})
}
