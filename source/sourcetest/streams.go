package sourcetest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// cancelTimeout is how soon a call must return once its context has ended.
const cancelTimeout = 2*time.Second + wait.MaxStall

var errEnded = errors.New("the test has ended the context")

func testNextHonorsCancel(t *testing.T, w fixture) {
	f := w.openAndReadOneChange(t)

	// Call Next in a loop until it fails, because it can also return just to report a new position.
	ctx, cancel := context.WithCancelCause(t.Context())
	ended := make(chan error, 1)
	go func() {
		var b source.Batch
		for {
			late := ctx.Err() != nil
			if err := f.stream.Next(ctx, &b); err != nil || late {
				ended <- err
				return
			}
		}
	}()
	cancel(errEnded)

	select {
	case err := <-ended:
		if !errors.Is(err, errEnded) && !errors.Is(err, context.Canceled) {
			t.Fatalf("Next: got the error %v after its context ended, want the context's", err)
		}
	case <-time.After(cancelTimeout):
		t.Fatalf("Next: got no return %v after its context ended, want one", cancelTimeout)
	}

	// Confirm must still work: a pipeline confirms its last checkpoint after reading has ended.
	f.confirm(t, f.pos)
	f.close(t)

	second := Tx{insertItem(2, "second")}
	w.commitTransactions(t, second)
	w.openStream(t, f.pos).expectChanges(t, second)
}

// A stream stays open after the context of Open has ended, because the pipeline then still confirms
// the last checkpoint.
func testStreamOutlivesContext(t *testing.T, w fixture) {
	ctx, cancel := context.WithCancel(t.Context())
	stream, err := w.db.Source(t).Open(ctx, w.startPosition, w.memory.AfterPipelineRestart())
	if err != nil {
		cancel()
		t.Fatalf("Open: %v", err)
	}
	cancel()

	f := &streamReader{stream: stream, prefix: w.Prefix, ahead: w.Ahead}
	w.commitAndExpect(t, f, Tx{insertItem(1, "after")})
	f.confirm(t, f.pos)
	f.close(t)
}

func testStreamCanBeClosedTwice(t *testing.T, w fixture) {
	f := w.openAndReadOneChange(t)
	f.close(t)
	f.close(t)

	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := f.stream.Next(ctx, &f.batch); err == nil || ctx.Err() != nil {
		t.Fatalf("Next of a closed stream: got the error %v, want one at once", err)
	}
}

// RunBusyCaller is the part of Run that checks source.Batch.Busy. Run it over TLS too, where a read
// returns only one record.
func RunBusyCaller(t *testing.T, h Harness) { testBusyCaller(t, newFixture(t, h)) }

func testBusyCaller(t *testing.T, w fixture) {
	f := w.openStream(t, w.startPosition)
	busy := make(chan struct{})
	f.batch.Busy = busy
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	returned := make(chan error, 1)
	next := func() { returned <- f.stream.Next(ctx, &f.batch) }

	go next()
	w.commitTransactions(t, Tx{insertItem(-1, "small")},
		Tx{{Kind: BulkInsert, Row: ItemRow(0, "large"), Count: w.MaxChanges}})
	if err := <-returned; err != nil || ctx.Err() != nil || len(f.batch.Changes) != w.MaxChanges {
		t.Fatalf("got %d changes and the errors %v and %v, want a full batch of %d",
			len(f.batch.Changes), err, ctx.Err(), w.MaxChanges)
	}

	go next()
	w.commitTransactions(t, Tx{insertItem(-2, "small")})
	const waiting = 2 // the bulk insert's last row, and this one; they fill a small batch
	if waiting < w.MaxChanges && len(returned) > 0 {
		t.Fatal("Next: got a partial batch for a busy caller, want it held back")
	}

	close(busy)
	if err := <-returned; err != nil || ctx.Err() != nil || len(f.batch.Changes) == 0 {
		t.Fatalf("got %d changes and the errors %v and %v, want the changes that were held",
			len(f.batch.Changes), err, ctx.Err())
	}
}
