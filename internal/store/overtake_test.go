package store

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

func TestConsumerLag_SmallTransactionIsWrittenBeforeEarlierBulkUpdate(t *testing.T) {
	withPassFixture(t, 1000, func(t *testing.T, r *passFixture) {
		s, topicEnd, reading := r.generation.store, make(chan kafkasync.Message), true
		s.cfg.Client.Tail = func(ctx context.Context, _ tail.Options, each func(kafkasync.Message) error) error {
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
		r.nextReport()
		for range maxWriters { // other partitions are writing
			s.writers <- struct{}{}
		}
		s.smallTxnWriter <- struct{}{} // until the bulk is known to be large
		r.setRows(0, 1000, "new")
		at := func(i int, op kafkasync.Op, pos string) kafkasync.Message {
			m := message(key(i), op, int64(10+i))
			m.Offset, m.Pos = int64(i), pos
			return m
		}
		var backlog []kafkasync.Message
		for i := range backlogBatchSize {
			backlog = append(backlog, at(i, 'u', "bulk"))
		}
		var tasks sync.WaitGroup
		tasks.Go(func() { r.handle(backlog...) })
		synctest.Wait()
		tasks.Go(func() { _ = r.run(t.Context(), r.generation.handler.tailSmallTxnsWhileLagging) }) // never fails

		foreign := at(903, 'u', "d")
		foreign.For = "another group"
		for i := backlogBatchSize; i < 900; i++ {
			topicEnd <- at(i, 'u', "bulk")
		}
		for _, m := range []kafkasync.Message{at(900, 't', "a"), at(901, 'r', "b"), asDelayMessage(at(902, 'u', "c")), foreign, at(904, 'u', "edit")} {
			topicEnd <- m
		}
		<-s.smallTxnWriter
		synctest.Wait()
		if edit := r.docs[key(904)]; string(edit.Body) != string(body("new")) || edit.Version != 2*914 || r.writes != 1 {
			t.Errorf("got %+v and %d writes, want only the edit while the backlog waits", edit, r.writes)
		}
		<-s.writers
		wait.For(t.Context(), tailDuration+2*time.Second)
		if tasks.Wait(); reading || r.writes != 1+backlogBatchSize {
			t.Errorf("got %d writes, want the backlog written, and the reader ended", r.writes)
		}
	})
}

// singleRowMessage returns the message of a single-row transaction that changed row i.
func singleRowMessage(i int, offset int64) kafkasync.Message {
	m := message(key(i), 'u', 10+offset)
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
		"the batch has the same document": {bulkMessages(backlogBatchSize), singleRowMessage(7, 5000)},
		"the edit is part of the batch":   {append(bulkMessages(backlogBatchSize), singleRowMessage(900, backlogBatchSize)), singleRowMessage(900, backlogBatchSize)},
		"the batch is the backlog's last": {bulkMessages(smallTxnMessages + 1), singleRowMessage(900, 5000)},
	} {
		t.Run(name, func(t *testing.T) {
			withPassFixture(t, 1000, func(t *testing.T, r *passFixture) {
				r.nextReport()
				writers := r.generation.store.writers
				for range maxWriters { // other partitions are writing their backlogs
					writers <- struct{}{}
				}
				r.generation.handler.smallTxns.markLagging()
				r.setRows(0, 1000, "new")
				var worker sync.WaitGroup
				worker.Go(func() { r.handle(tt.batch...) })
				r.generation.handler.smallTxns.add(&tt.edit)
				synctest.Wait()
				if got := r.docs[string(tt.edit.Key)]; string(got.Body) != string(body("new")) || r.writes != 1 {
					t.Errorf("got %+v and %d writes, want only the edit while the batch queues", got, r.writes)
				}
				<-writers
				worker.Wait()
			})
		})
	}
}

// A target without versions keeps the write that arrives last, so two loads of one document must
// not overlap.
func TestPriorityQueue_NeverLoadsOneRowConcurrently(t *testing.T) {
	for name, editAfter := range map[string]time.Duration{"the edit is first": 0, "the batch is first": 2 * time.Second} {
		t.Run(name, func(t *testing.T) {
			withPassFixture(t, 1000, func(t *testing.T, r *passFixture) {
				r.nextReport()
				writers := r.generation.store.writers
				for range maxWriters {
					writers <- struct{}{}
				}
				var loaded []time.Time
				r.loading, r.afterLoad = 10*time.Second, func() { loaded = append(loaded, time.Now()) }
				time.AfterFunc(time.Second, func() { <-writers })
				time.AfterFunc(editAfter, func() { r.generation.handler.smallTxns.add(new(singleRowMessage(7, 5000))) })
				r.handle(bulkMessages(backlogBatchSize)...)
				r.handle(singleRowMessage(7, 5000))
				for i := range len(loaded) - 1 {
					if apart := loaded[i+1].Sub(loaded[i]); apart < r.loading {
						t.Errorf("two loads of %s each ended %s apart, want one after the other", r.loading, apart)
					}
				}
			})
		})
	}
}

func TestPriorityQueue_DefersChangeWhileItsDocumentIsBeingWritten(t *testing.T) {
	var e smallTxnQueues
	e.add(&kafkasync.Message{Offset: 10, Key: []byte("busy")})
	e.add(&kafkasync.Message{Offset: 11, Key: []byte("other")})
	e.open(0, 5, []Document{{ID: "busy"}})
	first := e.take(0, nil)
	e.open(0, 9, nil)
	second := e.take(0, nil)
	if len(first) != 1 || string(first[0].Key) != "other" || len(second) != 1 || string(second[0].Key) != "busy" {
		t.Errorf("got %+v and then %+v, want the other document first, and the busy one with the next batch", first, second)
	}
}

func TestPriorityQueue_WritesOpenPartitionsTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e smallTxnQueues
		for partition := range int32(3) {
			e.add(&kafkasync.Message{Partition: partition})
		}
		e.open(0, 0, nil)
		e.open(1, 0, nil)
		aborted, closed := make(chan struct{}), make(chan struct{})
		write := &smallTxnWrite{abort: func() { close(aborted) }, done: make(chan struct{})}
		if got := e.take(0, write); len(got) != 2 || got[1].Partition != 1 {
			t.Errorf("got %+v, want the messages of the partitions 0 and 1", got)
		}
		handling, revoke := context.WithCancel(t.Context())
		go func() { e.close(handling, 1); close(closed) }()
		revoke()
		<-aborted
		synctest.Wait()
		select {
		case <-closed:
			t.Error("got a closed partition, want it to wait for the write of its message")
		default:
		}
		close(write.done)
		<-closed
	})
}

func TestWriteBatch_SmallBatchBypassesBusyWriters(t *testing.T) {
	withPassFixture(t, 1, func(t *testing.T, r *passFixture) {
		r.nextReport()
		for range maxWriters {
			r.generation.store.writers <- struct{}{}
		}
		r.setRows(0, 1, "new")
		if r.handle(message(key(0), 'u', 10)); r.countDifferences() > 0 {
			t.Errorf("got %+v, want the edit", r.docs)
		}
	})
}

func TestPriorityQueue_HoldsLimitedNumberOfChanges(t *testing.T) {
	var e smallTxnQueues
	for i := range 10 * maxQueuedSmallTxnMessages {
		e.add(&kafkasync.Message{Offset: int64(i), Committed: time.Unix(int64(i), 0)})
	}
	e.open(0, 0, nil)
	if got := e.take(0, nil); len(got) != maxQueuedSmallTxnMessages || got[maxQueuedSmallTxnMessages-1].Offset != 10*maxQueuedSmallTxnMessages-1 {
		t.Errorf("got %d edits, want the newest %d", len(got), maxQueuedSmallTxnMessages)
	}
}
