package sourcetest

import (
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func testChangesInCommitOrder(t *testing.T, w fixture) {
	txs := []Tx{
		{insertItem(1, "apple")},
		{
			insertItem(2, "pear"),
			insertLine(7, 1, "first"),
			insertLine(7, 2, "second"),
			updateItem(2, "plum"),
			{Kind: Update, Row: OrderLineRow(7, 1, "changed")},
		},
		{deleteItem(1), {Kind: Delete, Row: OrderLineRow(7, 2, "")}},
		{insertItem(1, "again")},
		{insertItem(-9223372036854775808, "least"), insertItem(9223372036854775807, "most")},
	}
	w.commitTransactions(t, txs...)
	f := w.openStream(t, w.startPosition)
	f.expectChanges(t, txs...)

	// The stream must also return a transaction that is committed while it waits.
	w.commitAndExpect(t, f, Tx{updateItem(2, "live")})
	f.close(t)
	checkOnePositionPerTransaction(t, w, txs)
}

// checkOnePositionPerTransaction checks that all changes of a transaction have the same log
// position (Change.Place), and that no other transaction has it.
func checkOnePositionPerTransaction(t *testing.T, w fixture, txs []Tx) {
	t.Helper()
	f := w.openStream(t, w.startPosition)
	used := make(map[string]int) // position to transaction

	for n, tx := 0, 0; tx < len(txs); {
		f.readBatch(t)
		for i := range f.batch.Changes {
			if tx == len(txs) {
				return
			}

			position := f.batch.Changes[i].Place
			if other, ok := used[position]; ok && other != tx {
				t.Fatalf("got the position %q for the transactions %d and %d, want one each", position, other, tx)
			}
			used[position] = tx

			n++
			if n == len(expectedChanges(txs[tx])) {
				n = 0
				tx++
			}
		}
	}

	if len(used) != len(txs) {
		t.Fatalf("got %d positions for %d transactions, want one each", len(used), len(txs))
	}
}

func testRollbackIsNotDelivered(t *testing.T, w fixture) {
	before := Tx{insertItem(1, "kept")}
	after := Tx{insertItem(3, "kept")}
	w.commitTransactions(t, before)
	w.db.Rollback(t, Tx{insertItem(2, "dropped"), updateItem(1, "dropped")})
	w.commitTransactions(t, after)
	w.openStream(t, w.startPosition).expectChanges(t, before, after)
}

func testKeyUpdateIncludesOldKey(t *testing.T, w fixture) {
	txs := []Tx{
		{insertItem(1, "one"), insertLine(7, 1, "line")},
		{{Kind: Rekey, From: []int64{1}, Row: ItemRow(10, "ten")}},
		{{Kind: Rekey, From: []int64{7, 1}, Row: OrderLineRow(7, 5, "moved")}},
		{deleteItem(10)},
	}
	w.commitTransactions(t, txs...)
	w.openStream(t, w.startPosition).expectChanges(t, txs...)
}

func testTruncateIsDelivered(t *testing.T, w fixture) {
	txs := []Tx{
		{insertItem(1, "one"), insertLine(7, 1, "stays")},
		{{Kind: Truncate, Row: Row{Table: Items}}},
		{insertItem(1, "new")},
	}
	w.commitTransactions(t, txs...)
	w.openStream(t, w.startPosition).expectChanges(t, txs...)
}

// A change has the columns that the table had when the row was written, even if it is read after a
// schema change.
func testOldChangeKeepsOldSchema(t *testing.T, w fixture) {
	txs := []Tx{
		{insertItem(1, "narrow")},
		{{Kind: AddColumn, Row: Row{Table: Items}}},
		{insertItem(2, "wide"), updateItem(1, "wider")},
	}
	w.commitTransactions(t, txs...)
	f := w.openStream(t, w.startPosition)

	var widths []int
	var got []changeText
	for len(got) < len(expectedChanges(txs...)) {
		got = append(got, f.readBatch(t)...)
		for i := range f.batch.Changes {
			widths = append(widths, len(f.batch.Changes[i].Table.Columns))
		}
	}

	assertSameChanges(t, got, expectedChanges(txs...))
	for i, want := range []int{2, 3, 3} {
		if widths[i] != want {
			t.Errorf("change %d, %q: got %d columns, want %d", i, got[i], widths[i], want)
		}
	}
}

func testLargeTransaction(t *testing.T, w fixture) {
	small := Tx{insertItem(-1, "before")}
	large := Tx{{Kind: BulkInsert, Row: ItemRow(0, "large"), Count: 2*w.MaxChanges + w.MaxChanges/2 + 1}}
	after := Tx{insertItem(-2, "after")}
	w.commitTransactions(t, small, large, after)

	f := w.openStream(t, w.startPosition)
	want := expectedChanges(small, large, after)
	// indexes of the large transaction's changes
	first, last := len(expectedChanges(small)), len(expectedChanges(small, large))
	var got []changeText
	var open source.Position // a position that came with part of the large transaction

	for len(got) < len(want) {
		earlier := len(got)
		got = append(got, f.readBatch(t)...)
		n := len(f.batch.Changes)
		switch inside := len(got) > first && len(got) < last; {
		case n > w.MaxChanges:
			t.Fatalf("got a batch of %d changes, want at most %d", n, w.MaxChanges)
		case inside && f.batch.Pos != "" && earlier > first:
			t.Fatalf("got the position %q after %d changes, in the middle of a transaction, want none",
				f.batch.Pos, len(got))
		case inside && f.batch.Pos != "":
			open = f.batch.Pos // the end of the small transaction
		}
	}

	assertSameChanges(t, got, want)
	if len(f.sizes) < 3 {
		t.Fatalf("got batches of %d changes, want at least three", f.sizes)
	}

	f.close(t)
	if open != "" {
		w.openStream(t, open).expectChanges(t, large, after)
	}
}

func testNextClearsReusedBatch(t *testing.T, w fixture) {
	first := Tx{insertItem(1, "first"), insertLine(1, 1, "first")}
	second := Tx{deleteItem(1)}
	f := w.openStream(t, w.startPosition)
	w.commitAndExpect(t, f, first)

	// Stream.Next must clear a reused batch completely, including values that the caller has set.
	f.batch.Pos = "stale"
	f.batch.Behind = 99
	f.batch.Changes = append(f.batch.Changes, source.Change{Place: "stale"})
	w.commitAndExpect(t, f, second)
	if f.batch.Pos == "stale" || f.batch.Behind == 99 {
		t.Fatalf("got position %q and %d bytes behind, want those of the new batch", f.batch.Pos, f.batch.Behind)
	}
}
