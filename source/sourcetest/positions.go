package sourcetest

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

func testFirstStartSkipsOlderChanges(t *testing.T, h Harness) {
	w := fixture{Harness: h, db: h.New(t)}
	w.commitTransactions(t, Tx{insertItem(1, "before")})
	w.startPosition = w.prepareFirstStart(t, NewState())

	after := Tx{insertItem(2, "after")}
	w.commitTransactions(t, after)
	w.openStream(t, w.startPosition).expectChanges(t, after)
}

// If a pipeline crashes between PrepareFirstStart and its first checkpoint, the next run must reuse
// the replication slot, and must not lose the changes committed in the meantime.
func testInterruptedFirstStartReusesSlot(t *testing.T, h Harness) {
	w := fixture{Harness: h, db: h.New(t)}
	w.startPosition = w.prepareFirstStart(t, NewStateAfterCrashInSetup()) // the crashed run created nothing
	if !h.Prepares {
		return
	}

	after := Tx{insertItem(1, "after")}
	w.commitTransactions(t, after)

	fresh := NewState()
	_, err := w.db.Source(t).PrepareFirstStart(t.Context(), fresh)
	assertErrorClass(t, err, kafkasync.Stop)
	if fresh.WasServerSetupEverStarted() {
		t.Fatal("PrepareFirstStart: got a setup marked despite a foreign slot, want none: a restart would adopt it")
	}

	adopted := w.prepareFirstStart(t, NewStateAfterCrashInSetup())
	w.openStream(t, adopted).expectChanges(t, after)
}

// Tables that exist at the first start must be recorded as captured from the first log position on,
// with no missed changes.
func testFirstStartRegistersTables(t *testing.T, w fixture) {
	var names []string
	for _, c := range w.memory.CapturedTables() {
		if c.ID == "" || c.Since != "" || c.Until != "" {
			t.Errorf("got %+v, want a table with an ID, captured from the first position on", c)
		}
		names = append(names, c.Table)
	}

	slices.Sort(names)
	if want := []string{w.Prefix + Items, w.Prefix + Lines}; !slices.Equal(names, want) {
		t.Errorf("got %q captured, want %q", names, want)
	}
	if gaps := w.memory.Gaps(); len(gaps) != 0 {
		t.Errorf("got the gaps %+v, want none", gaps)
	}
}

// A stream that is reopened at any previously returned position must return exactly the
// transactions that end after that position, each in full.
func testReopenAtEveryPosition(t *testing.T, w fixture) {
	txs := []Tx{
		{insertItem(1, "a")},
		{insertItem(2, "b"), insertLine(1, 1, "b"), updateItem(1, "b")},
		{deleteItem(1), insertItem(1, "c")},
		{{Kind: Rekey, From: []int64{2}, Row: ItemRow(3, "d")}},
	}

	at := []source.Position{w.startPosition}
	f := w.openStream(t, w.startPosition)
	for _, tx := range txs {
		w.commitAndExpect(t, f, tx)
		at = append(at, f.pos)
	}
	f.close(t)

	for done, pos := range at[:len(txs)] {
		again := w.openStream(t, pos)
		again.expectChanges(t, txs[done:]...)
		again.close(t)
	}

	// A stream opened at the last position returns no changes until the next commit.
	end := w.openStream(t, at[len(txs)])
	w.commitAndExpect(t, end, Tx{insertItem(4, "e")})
}

func testResendsUnconfirmedChanges(t *testing.T, w fixture) {
	confirmed := Tx{insertItem(1, "confirmed")}
	read := Tx{insertItem(2, "only read"), insertItem(3, "only read")}
	f := w.openStream(t, w.startPosition)
	w.commitAndExpect(t, f, confirmed)
	checkpoint := f.pos
	f.confirm(t, checkpoint)
	w.commitAndExpect(t, f, read)
	f.close(t)

	w.openStream(t, checkpoint).expectChanges(t, read)
}

// A reopened stream must start right after the last confirmed position. Each round commits a
// transaction, reads it, confirms it and closes the stream. Closing ensures that the server has
// received the confirmation before the next round commits.
func testResumeAfterConfirm(t *testing.T, w fixture) {
	at := w.startPosition
	for id := range int64(3) {
		tx := Tx{insertItem(id, fmt.Sprint("run ", id))}
		w.commitTransactions(t, tx)
		f := w.openStream(t, at)
		f.expectChanges(t, tx)
		at = f.pos
		f.confirm(t, at)
		f.confirm(t, at) // twice is harmless
		f.close(t)
	}
}

// A position must be confirmable while another goroutine is blocked in Next, because a pipeline
// normally does both at once.
func testConfirmDuringNext(t *testing.T, w fixture) {
	f := w.openAndReadOneChange(t)

	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	confirmed := make(chan error, 1)
	pos := f.pos

	go func() {
		var err error
		for range 20 {
			if err = f.stream.Confirm(ctx, pos); err != nil {
				break
			}
		}
		confirmed <- err
	}()

	w.commitAndExpect(t, f, Tx{insertItem(2, "second")})
	if err := <-confirmed; err != nil {
		t.Fatalf("Confirm beside Next: %v", err)
	}
}

func testInvalidPositionRejected(t *testing.T, w fixture) {
	for _, from := range []source.Position{"", "nonsense", w.startPosition + "x"} {
		if stream, err := w.db.Source(t).Open(t.Context(), from, w.memory.AfterPipelineRestart()); err == nil {
			_ = stream.Close() // the test has failed already
			t.Errorf("Open(%q): got a stream, want an error", from)
		}
	}
}

// The position must also advance past transactions without captured changes. Otherwise the server
// would retain all of its WAL while the captured tables are idle.
func testPositionAdvancesWhenIdle(t *testing.T, w fixture) {
	f := w.openAndReadOneChange(t)

	ctx, cancel := context.WithTimeout(t.Context(), w.IdleWithin)
	defer cancel()
	before := f.pos
	w.commitTransactions(t, Tx{{Kind: InsertUncaptured, Row: Row{Key: []int64{1}}}})

	for w.IdleWithin > 0 && f.pos == before {
		if err := f.stream.Next(ctx, &f.batch); err != nil {
			t.Fatalf("waiting for the position to move past %q: %v", before, err)
		}
		if ctx.Err() != nil {
			t.Fatalf("got the position %q after %v, want a later one", f.pos, w.IdleWithin)
		}
		if len(f.batch.Changes) > 0 {
			t.Fatalf("got %d changes of a table that is not captured, want none", len(f.batch.Changes))
		}
		if f.batch.Pos != "" {
			f.pos = f.batch.Pos
		}
	}

	w.commitAndExpect(t, f, Tx{insertItem(2, "second")})
}
