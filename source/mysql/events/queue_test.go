package events

import (
	"errors"
	"io"
	"testing"

	"github.com/go-mysql-org/go-mysql/replication"
)

// eventOfSize returns an event whose header has that size.
func eventOfSize(n int) Event { return Event{Header: replication.EventHeader{EventSize: uint32(n)}} }

func TestQueue_BoundedInBytes(t *testing.T) {
	q := NewQueue(100)

	wantPop := func(want int) {
		t.Helper()
		if e, ok, err := q.Pop(); err != nil || ok != (want > 0) || e.declaredSize() != want {
			t.Fatalf("got %d bytes, %v, %v, want %d", e.declaredSize(), ok, err, want)
		}
	}

	fits := func(n int, want bool) {
		t.Helper()
		if got := q.tryReserve(n); got != want {
			t.Fatalf("%d bytes fit: got %v, want %v", n, got, want)
		}
		if want {
			q.push(eventOfSize(n))
		}
	}

	for range 10 {
		fits(10, true)
	}
	for range 10 {
		fits(500, false)
		wantPop(10)
	}

	fits(500, false) // the last event is still in use
	wantPop(0)
	fits(500, true) // a lone event may exceed the limit
	fits(1, false)
	wantPop(500)
	fits(1, false)
	wantPop(0)
	fits(1, true)
}

func TestQueue_ReusesBuffers(t *testing.T) {
	const size = 1<<13 + 20 // the server splits rows events at 8 KiB
	q := NewQueue(100 * size)

	allocated := testing.AllocsPerRun(10, func() {
		for range 100 {
			e := eventOfSize(size)
			e.Raw = q.alloc(size)
			if !q.tryReserve(size) {
				t.Fatal("got no room for an event, want room for 100")
			}
			q.push(e)
		}
		for ok := true; ok; {
			_, ok, _ = q.Pop()
		}
	})

	if allocated > 0 {
		t.Errorf("got %v allocations for 100 events, want none", allocated)
	}
}

func TestQueue_DoesNotGrowIfNeverEmpty(t *testing.T) {
	q := NewQueue(1000)

	for range 100_000 {
		for range 2 {
			if q.tryReserve(10) {
				q.push(eventOfSize(10))
			}
		}
		if _, ok, err := q.Pop(); !ok || err != nil {
			t.Fatalf("got an event: %t and %v, want an event", ok, err)
		}
	}

	if got := cap(q.events); got > 1000 {
		t.Errorf("got room for %d events, want about the 100 that fit", got)
	}
}

func TestQueue_PreservesOrder(t *testing.T) {
	q := NewQueue(100)
	const events = 1000

	go func() {
		for i := range events {
			if err := q.reserve(1 + i%200); err != nil {
				q.End(err)
				return
			}
			q.push(eventOfSize(1 + i%200))
		}
		q.End(io.EOF)
	}()

	for i := range events {
		e, ok, err := q.Pop()
		for ; !ok && err == nil; e, ok, err = q.Pop() {
			<-q.Filled
		}
		if err != nil || e.declaredSize() != 1+i%200 {
			t.Fatalf("event %d: got %d bytes and %v, want %d", i, e.declaredSize(), err, 1+i%200)
		}
	}

	for {
		_, ok, err := q.Pop()
		if ok {
			t.Fatal("got another event, want io.EOF")
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			<-q.Filled
		}
	}

	full := make(chan error, 1)
	if err := q.reserve(100); err != nil {
		t.Fatal(err)
	}
	go func() { full <- q.reserve(1) }()
	q.Close()
	if err := <-full; !errors.Is(err, ErrClosed) {
		t.Errorf("got %v, want a closed queue to take nothing", err)
	}
}
