package store

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/tail"
	"github.com/kafkasync/kafkasync/internal/wait"
)

func TestASingleEditOvertakesABacklog(t *testing.T) {
	withRig(t, 1000, func(t *testing.T, r *rig) {
		s, topicEnd, reading := r.fill.store, make(chan kafkasync.Message), true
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
		r.ready()
		for range writersAtOnce { // other partitions are writing
			s.writers <- struct{}{}
		}
		r.set(0, 1000, "new")
		at := func(i int, op kafkasync.Op, pos string) kafkasync.Message {
			m := message(key(i), op, int64(10+i))
			m.Offset, m.Pos = int64(i), pos
			return m
		}
		var backlog []kafkasync.Message
		for i := range backlogBatch {
			backlog = append(backlog, at(i, 'u', "bulk"))
		}
		var tasks sync.WaitGroup
		tasks.Go(func() { r.handle(backlog...) })
		synctest.Wait()
		tasks.Go(func() { _ = r.run(t.Context(), r.fill.collect) }) // never fails

		foreign := at(903, 'u', "d")
		foreign.For = "another group"
		for i := backlogBatch; i < 900; i++ {
			topicEnd <- at(i, 'u', "bulk")
		}
		for _, m := range []kafkasync.Message{at(7, 'u', "in the batch"), at(900, 't', "a"), at(901, 'r', "b"), delayed(at(902, 'u', "c")), foreign, at(904, 'u', "edit")} {
			topicEnd <- m
		}
		synctest.Wait()
		if edit := r.docs[key(904)]; string(edit.Body) != string(body("new")) || edit.Version != 2*914 || r.writes != editMessages+1 {
			t.Errorf("got %+v and %d writes, want the edit and the first messages of the bulk while the backlog waits", edit, r.writes)
		}
		<-s.writers
		wait.For(t.Context(), collectFor+2*time.Second)
		if tasks.Wait(); reading || r.writes != editMessages+1+backlogBatch {
			t.Errorf("got %d writes, want the backlog written, and the reader ended", r.writes)
		}
	})
}

func TestAnEditOfADocumentThatIsBeingWrittenWaitsForTheNextBatch(t *testing.T) {
	var e edits
	e.add(&kafkasync.Message{Offset: 10, Key: []byte("busy")})
	e.add(&kafkasync.Message{Offset: 11, Key: []byte("other")})
	first, _ := e.take(0, 5, []Document{{ID: "busy"}})
	second, _ := e.take(0, 9, nil)
	if len(first) != 1 || string(first[0].Key) != "other" || len(second) != 1 || string(second[0].Key) != "busy" {
		t.Errorf("got %+v and then %+v, want the other document first, and the busy one with the next batch", first, second)
	}
}

func TestASmallBatchDoesNotWaitForTheWritersOfAReindex(t *testing.T) {
	withRig(t, 1, func(t *testing.T, r *rig) {
		r.ready()
		for range writersAtOnce {
			r.fill.store.writers <- struct{}{}
		}
		r.set(0, 1, "new")
		if r.handle(message(key(0), 'u', 10)); r.differences() > 0 {
			t.Errorf("got %+v, want the edit", r.docs)
		}
	})
}

func TestWaitingEditsAreBounded(t *testing.T) {
	var e edits
	for i := range 10 * maxEdits {
		e.add(&kafkasync.Message{Offset: int64(i), Committed: time.Unix(int64(i), 0)})
	}
	if got, _ := e.take(0, -1, nil); len(got) != maxEdits || got[maxEdits-1].Offset != 10*maxEdits-1 {
		t.Errorf("got %d edits, want the newest %d", len(got), maxEdits)
	}
}
