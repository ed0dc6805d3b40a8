package apply

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

func TestConsumerLag_SmallTransactionIsWrittenBeforeEarlierBulkUpdate(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		topicEnd := make(chan kafkasync.Message)
		reading := true
		read := func(ctx context.Context, _ tail.Options, each func(kafkasync.Message) error) error {
			for {
				select {
				case m := <-topicEnd:
					_ = each(m) // never fails
				case <-ctx.Done():
					reading = false
					return context.Cause(ctx)
				}
			}
		}

		r.occupyWriters()
		r.handler.cfg.SmallSlot <- struct{}{} // until the bulk is known to be large
		r.SetRows(0, 1000, "new")

		at := func(i int, op kafkasync.Op, pos string) kafkasync.Message {
			m := message(memtest.Key(i), op, int64(10+i))
			m.Offset, m.Pos = int64(i), pos
			return m
		}
		var backlog []kafkasync.Message
		for i := range overtake.MinBacklog {
			backlog = append(backlog, at(i, 'u', "bulk"))
		}

		var tasks sync.WaitGroup
		tasks.Go(func() { r.handle(backlog...) })
		synctest.Wait()
		tasks.Go(func() { r.handler.Tail(t.Context(), read, tail.Options{}, "group") })

		foreign := at(903, 'u', "d")
		foreign.For = "another group"
		for i := overtake.MinBacklog; i < 900; i++ {
			topicEnd <- at(i, 'u', "bulk")
		}
		for _, m := range []kafkasync.Message{
			at(900, 't', "a"), at(901, 'r', "b"), asDelayMessage(at(902, 'u', "c")), foreign, at(904, 'u', "edit"),
		} {
			topicEnd <- m
		}

		<-r.handler.cfg.SmallSlot
		synctest.Wait()
		edit := r.Docs[memtest.Key(904)]
		if string(edit.Body) != string(memtest.Body("new")) || edit.Version != 2*914 || r.Writes != 1 {
			t.Errorf("got %+v and %d writes, want only the edit while the backlog waits", edit, r.Writes)
		}

		<-r.handler.cfg.Slots
		wait.For(t.Context(), overtake.TailDuration+2*time.Second)
		tasks.Wait()
		if reading || r.Writes != 1+overtake.MinBacklog {
			t.Errorf("got %d writes, want the backlog written, and the reader ended", r.Writes)
		}
	})
}

// occupyWriters takes the slots for bulk writes, as other partitions' backlogs would.
func (f *fixture) occupyWriters() {
	for range write.MaxWriters {
		f.handler.cfg.Slots <- struct{}{}
	}
}

// singleRowMessage returns the message of a single-row transaction that changed row i.
func singleRowMessage(i int, offset int64) kafkasync.Message {
	m := message(memtest.Key(i), 'u', 10+offset)
	m.Offset, m.Pos = offset, fmt.Sprint("edit ", offset)
	return m
}

// bulkMessages returns the messages of one transaction that changed the first n rows.
func bulkMessages(n int) (batch []kafkasync.Message) {
	for i := range n {
		m := singleRowMessage(i, int64(i))
		m.Pos = "bulk"
		batch = append(batch, m)
	}
	return batch
}

func TestConsumerLag_SmallTransactionOvertakesWaitingBatch(t *testing.T) {
	for name, tt := range map[string]struct {
		batch []kafkasync.Message
		edit  kafkasync.Message
	}{
		"the batch has the same document": {bulkMessages(overtake.MinBacklog), singleRowMessage(7, 5000)},
		"the edit is part of the batch": {
			append(bulkMessages(overtake.MinBacklog), singleRowMessage(900, overtake.MinBacklog)),
			singleRowMessage(900, overtake.MinBacklog),
		},
		"the batch is the backlog's last": {bulkMessages(pace.Small + 1), singleRowMessage(900, 5000)},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1000, func(t *testing.T, r *fixture) {
				writers := r.handler.cfg.Slots
				r.occupyWriters()
				r.handler.smallTxns.MarkLagging()
				r.SetRows(0, 1000, "new")

				var worker sync.WaitGroup
				worker.Go(func() { r.handle(tt.batch...) })
				r.handler.smallTxns.Add(&tt.edit)
				synctest.Wait()
				got := r.Docs[string(tt.edit.Key)]
				if string(got.Body) != string(memtest.Body("new")) || r.Writes != 1 {
					t.Errorf("got %+v and %d writes, want only the edit while the batch queues", got, r.Writes)
				}

				<-writers
				worker.Wait()
			})
		})
	}
}

func TestConsumerLag_EditOvertakesIfPublishedBeforeTailing(t *testing.T) {
	withFixture(t, 3000, func(t *testing.T, r *fixture) {
		topic := bulkMessages(3000)
		topic[1500] = singleRowMessage(1500, 1500)

		read := func(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error {
			if got := o.Start(0, 3, 1e6); got != 1e6-overtake.MaxRewind/3 {
				t.Errorf("got the start %d in a backlog of a million, want one near its end", got)
			}
			for _, m := range topic[o.Start(0, 3, int64(len(topic))):] {
				_ = each(m) // never fails
			}
			<-r.handler.cfg.SmallSlot
			<-ctx.Done()
			return context.Cause(ctx)
		}

		r.occupyWriters()
		r.handler.cfg.SmallSlot <- struct{}{} // until the bulk is known to be large
		r.SetRows(0, 3000, "new")

		var tasks sync.WaitGroup
		tasks.Go(func() { r.handle(topic[:overtake.MinBacklog]...) })
		synctest.Wait()
		tasks.Go(func() { r.handler.Tail(t.Context(), read, tail.Options{}, "group") })
		synctest.Wait()

		if got := r.Docs[memtest.Key(1500)]; string(got.Body) != string(memtest.Body("new")) || r.Writes != 1 {
			t.Errorf("got %+v and %d writes, want only the edit while the backlog waits", got, r.Writes)
		}

		<-r.handler.cfg.Slots
		tasks.Wait()
	})
}

// A target without versions keeps the write that arrives last, so two loads of one document must
// not overlap.
func TestPriorityQueue_NeverLoadsOneRowConcurrently(t *testing.T) {
	for name, editAfter := range map[string]time.Duration{
		"the edit is first":  0,
		"the batch is first": 2 * time.Second,
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1000, func(t *testing.T, r *fixture) {
				writers := r.handler.cfg.Slots
				r.occupyWriters()
				var loaded []time.Time
				r.Loading = 10 * time.Second
				r.AfterLoad = func() { loaded = append(loaded, time.Now()) }

				time.AfterFunc(time.Second, func() { <-writers })
				time.AfterFunc(editAfter, func() { r.handler.smallTxns.Add(new(singleRowMessage(7, 5000))) })
				r.handle(bulkMessages(overtake.MinBacklog)...)
				r.handle(singleRowMessage(7, 5000))

				for i := range len(loaded) - 1 {
					if apart := loaded[i+1].Sub(loaded[i]); apart < r.Loading {
						t.Errorf("got two loads of %s that ended %s apart, want one after the other", r.Loading, apart)
					}
				}
			})
		})
	}
}

func TestSmallBatches_ShareOneLoad(t *testing.T) {
	withFixture(t, 12, func(t *testing.T, r *fixture) {
		r.SetRows(0, 12, "new")
		r.Loading = 20 * time.Millisecond

		var partitions sync.WaitGroup
		began := time.Now()
		for i := range 12 {
			m := singleRowMessage(i, int64(i))
			m.Partition = int32(i)
			partitions.Go(func() { r.handle(m) })
		}

		partitions.Wait()
		if time.Since(began) > 2*r.Loading || r.CountDifferences() > 0 || len(r.Awaited) != 12 {
			t.Errorf("got %d stale documents and %d commits after %s, want all done after two loads",
				r.CountDifferences(), len(r.Awaited), time.Since(began))
		}
	})
}

func TestCombinedWrite_EndsWhenAnyPartitionIsRevoked(t *testing.T) {
	for revoked := range 2 {
		withFixture(t, 2, func(t *testing.T, r *fixture) {
			r.Loading = time.Second
			r.handler.cfg.SmallSlot <- struct{}{}

			var partitions sync.WaitGroup
			for i := range 2 {
				ctx, revoke := context.WithCancel(t.Context())
				if i == revoked {
					time.AfterFunc(r.Loading/2, revoke)
				}
				partitions.Go(func() {
					defer revoke()
					err := r.handler.writeAhead(ctx, ctx, func() ([]*pendingDoc, []source.Commit) {
						return []*pendingDoc{{id: memtest.Key(i), version: 20}}, nil
					})
					if !errors.Is(err, errWriteAlone) {
						t.Errorf("got %v, want the write given up", err)
					}
				})
				synctest.Wait()
			}

			<-r.handler.cfg.SmallSlot
			partitions.Wait()
			if r.Writes > 0 {
				t.Errorf("got %d writes after the revocation, want none", r.Writes)
			}
		})
	}
}

func TestWriteBatch_SmallBatchBypassesBusyWriters(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, r *fixture) {
		r.occupyWriters()
		r.SetRows(0, 1, "new")

		r.handle(message(memtest.Key(0), 'u', 10))
		if r.CountDifferences() > 0 {
			t.Errorf("got %+v, want the edit", r.Docs)
		}
	})
}
