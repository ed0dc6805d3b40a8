package sourcetest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// timeout is how long the suite waits for a source before a test fails.
const timeout = 30 * time.Second

// fixture is a database on which PrepareFirstStart has run.
type fixture struct {
	Harness

	db            Database
	startPosition source.Position
	// memory is the replicated state as of the last pipeline run. Each opened stream simulates a
	// new run.
	memory *FakeState
}

// newFixture creates a database, and calls PrepareFirstStart on it to get the starting position.
func newFixture(t *testing.T, h Harness) fixture {
	t.Helper()
	w := fixture{Harness: h, db: h.New(t)}
	w.startPosition = w.prepareFirstStart(t, NewState())
	return w
}

func (fx *fixture) prepareFirstStart(t *testing.T, state *FakeState) source.Position {
	t.Helper()
	fx.memory = state
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()

	head, err := fx.db.Source(t).PrepareFirstStart(ctx, state)
	if err != nil {
		t.Fatalf("PrepareFirstStart: %v", err)
	}
	if head == "" {
		t.Fatal("PrepareFirstStart: got no position, want one")
	}
	if !state.WasServerSetupEverStarted() {
		t.Fatal("PrepareFirstStart: got no call of MarkServerSetupStarted, want one before the server is changed")
	}
	return head
}

func (fx fixture) commitTransactions(t *testing.T, txs ...Tx) {
	t.Helper()
	for _, tx := range txs {
		fx.db.Exec(t, tx)
	}
}

// commitAndExpect commits a transaction, and expects its changes next on an open stream.
func (fx fixture) commitAndExpect(t *testing.T, f *streamReader, tx Tx) {
	t.Helper()
	fx.db.Exec(t, tx)
	f.expectChanges(t, tx)
}

// streamReader reads one stream.
type streamReader struct {
	stream source.Stream
	prefix string
	ahead  func(*testing.T, string, source.Position) bool
	batch  source.Batch
	pos    source.Position // the latest position returned
	sizes  []int           // the number of changes in each batch
}

// openStream opens a stream with a new source, as another process would. It tries again while
// the server has not yet released the slot of a stream that was just closed.
func (fx *fixture) openStream(t *testing.T, from source.Position) *streamReader {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	fx.memory = fx.memory.AfterPipelineRestart()

	for {
		stream, err := fx.db.Source(t).Open(ctx, from, fx.memory)
		if err == nil {
			f := &streamReader{stream: stream, prefix: fx.Prefix, ahead: fx.Ahead}
			// Ignore the error: most tests have already closed the stream and checked the result.
			t.Cleanup(func() { _ = f.stream.Close() })
			return f
		}
		if kafkasync.ClassOf(err) != kafkasync.Wait {
			t.Fatalf("Open(%q): %v", from, err)
		}
		if !wait.For(ctx, 20*time.Millisecond) {
			t.Fatalf("Open(%q) after %v: %v", from, timeout, err)
		}
	}
}

// openAndReadOneChange returns an open stream that has a position.
func (fx *fixture) openAndReadOneChange(t *testing.T) *streamReader {
	t.Helper()
	f := fx.openStream(t, fx.startPosition)
	fx.commitAndExpect(t, f, Tx{insertItem(1, "first")})
	return f
}

func (r *streamReader) readBatch(t *testing.T) []changeText {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := r.stream.Next(ctx, &r.batch); err != nil {
		t.Fatalf("Next: %v", err)
	}
	if len(r.batch.Changes) == 0 && r.batch.Pos == "" {
		t.Fatal("Next: got an empty batch, want changes or a position")
	}

	var all []changeText
	for i := range r.batch.Changes {
		one, err := toChangeText(&r.batch.Changes[i], r.prefix)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, one)
	}

	if r.batch.Pos != "" {
		r.pos = r.batch.Pos
	}
	r.sizes = append(r.sizes, len(r.batch.Changes))
	return all
}

// readChanges reads batches until it has at least n changes and a position after the last of them.
func (r *streamReader) readChanges(t *testing.T, n int) []changeText {
	t.Helper()
	var all []changeText
	settled := false
	began := time.Now()
	for len(all) < n || !settled {
		if time.Since(began) > timeout {
			t.Fatalf("got %d changes after %v, the last position %q, want %d and a position",
				len(all), timeout, r.pos, n)
		}
		got := r.readBatch(t)
		all = append(all, got...)
		settled = r.batch.Pos != "" &&
			(r.ahead == nil || len(got) == 0 || !r.ahead(t, r.batch.Changes[len(got)-1].Place, r.pos))
	}
	return all
}

// expectChanges reads as many changes as the transactions have, and compares them.
func (r *streamReader) expectChanges(t *testing.T, txs ...Tx) {
	t.Helper()
	want := expectedChanges(txs...)
	assertSameChanges(t, r.readChanges(t, len(want)), want)
}

func (r *streamReader) close(t *testing.T) {
	t.Helper()
	if err := r.stream.Close(); err != nil {
		t.Fatalf("Close: %v", err)
	}
}

func (r *streamReader) confirm(t *testing.T, p source.Position) {
	t.Helper()
	if err := r.stream.Confirm(t.Context(), p); err != nil {
		t.Fatalf("Confirm(%q): %v", p, err)
	}
}

func assertSameChanges(t *testing.T, got, want []changeText) {
	t.Helper()
	if slices.Equal(got, want) {
		return
	}

	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			t.Fatalf("got %d changes, want %d; they differ at %d: got %q, want %q",
				len(got), len(want), i, got[i:min(i+3, len(got))], want[i:min(i+3, len(want))])
		}
	}
}

// assertErrorClass fails the test unless err is a Fault of the class.
func assertErrorClass(t *testing.T, err error, want kafkasync.Class) {
	t.Helper()
	var fault *kafkasync.Fault
	if !errors.As(err, &fault) || fault.Class != want {
		t.Fatalf("got the error %v, want a Fault of class %v", err, want)
	}
}
