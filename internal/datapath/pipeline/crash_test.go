package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

var (
	errCrash = errors.New("the test has crashed the run")
	errDone  = errors.New("the test has ended the run")
)

// crashMode is how a run is crashed at a crash point.
type crashMode string

const (
	failing crashMode = "failing" // the call fails, the process lives
	ending  crashMode = "ending"  // the lease ends, the call succeeds
	killing crashMode = "killing" // from here on nothing that the process does has any effect
)

// crash ends a run when it reaches a crash point for the n-th time. Counting each point separately
// makes the crash independent of how goroutines interleave.
type crash struct {
	mode crashMode
	at   string
	nth  int

	mu   sync.Mutex
	n    int
	hit  bool
	dead bool
	end  context.CancelCauseFunc // of the present run
}

func (c *crash) point(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.dead {
		return errCrash
	}
	if name != c.at {
		return nil
	}
	c.n++
	if c.n != c.nth {
		return nil
	}

	c.hit = true
	switch c.mode {
	case failing:
		return errCrash
	case killing:
		c.dead = true
		c.end(errCrash)
		return errCrash
	default:
		c.end(errCrash)
		return nil
	}
}

func (c *crash) begin(end context.CancelCauseFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dead, c.end = false, end
}

func scenario() []sourcetest.Tx {
	step := func(kind sourcetest.Kind, id int64) sourcetest.Step {
		return sourcetest.Step{Kind: kind, Row: sourcetest.ItemRow(id, "text")}
	}
	return []sourcetest.Tx{
		{step(sourcetest.Insert, 1)},
		{step(sourcetest.Insert, 2), step(sourcetest.Update, 1)},
		{step(sourcetest.Delete, 1)},
		{{Kind: sourcetest.InsertUncaptured, Row: sourcetest.ItemRow(1, "")}},
		// Larger than a batch.
		{{Kind: sourcetest.BulkInsert, Row: sourcetest.ItemRow(100, "many"), Count: 8}},
		{step(sourcetest.Update, 2), step(sourcetest.Insert, 1)},
		{{Kind: sourcetest.InsertUncaptured, Row: sourcetest.ItemRow(2, "")}},
		{step(sourcetest.Delete, 2), step(sourcetest.Delete, 1)},
		{step(sourcetest.Insert, 3)},
	}
}

// crashFixture holds everything outside the process: database, Kafka and cluster.
type crashFixture struct {
	crash   *crash
	db      *sourcetest.Memory
	cluster *fakeCluster
	ledger  *ledger
	written chan struct{} // closed when all of the scenario is committed
}

func newCrashFixture(t *testing.T, c *crash) *crashFixture {
	txs := scenario()
	w := &crashFixture{
		crash: c, ledger: newLedger(t, txs), cluster: newFakeCluster(c.point),
		written: make(chan struct{}),
	}

	var first sync.Once
	w.db = sourcetest.NewMemory(3, func(p sourcetest.HookPoint) error {
		switch p {
		case sourcetest.AfterFirstStart:
			// The first transactions come between PrepareFirstStart and the first checkpoint,
			// whether or not the run survives.
			first.Do(func() { go w.write(t.Context(), txs) })
			synctest.Wait()
		case sourcetest.AfterConfirm:
			w.ledger.checkPublishedBefore("confirming", w.db, w.db.ConfirmedPosition())
			w.checkConfirmed()
		default:
		}
		return c.point(string(p))
	})

	w.cluster.onCommits = func(p source.Position) { w.ledger.checkPublishedBefore("committing", w.db, p) }
	return w
}

// write commits the scenario's transactions, as the application does.
func (f *crashFixture) write(ctx context.Context, txs []sourcetest.Tx) {
	defer close(f.written)
	for i, tx := range txs {
		f.db.Commit(tx)
		if i >= 2 && after(ctx, 90*time.Millisecond) != nil {
			return
		}
	}
}

// checkConfirmed checks that no position is confirmed before the cluster has committed it.
func (f *crashFixture) checkConfirmed() {
	f.cluster.mu.Lock()
	committed := f.cluster.position
	f.cluster.mu.Unlock()
	confirmed := f.db.ConfirmedPosition()
	have, err := f.db.CountChangesBefore(committed)
	want, err2 := f.db.CountChangesBefore(confirmed)
	if err != nil || err2 != nil || want > have {
		f.ledger.mu.Lock()
		defer f.ledger.mu.Unlock()
		f.ledger.reportViolation("confirmed %q while only %q is committed", confirmed, committed)
	}
}

func (f *crashFixture) openSink(context.Context) (sink.Sink, error) {
	if err := f.crash.point("Opening the sink, before"); err != nil {
		return nil, err
	}
	if err := f.crash.point("Opening the sink, after"); err != nil {
		return nil, err
	}
	return &ledgerSink{
		ledger:  f.ledger,
		ceiling: (&fakeLease{c: f.cluster}).SequenceNumberLimit,
		knows:   f.cluster.knows,
		point:   f.crash.point,
		latency: func(ctx context.Context) error { return after(ctx, 70*time.Millisecond) },
	}, nil
}

// finished reports whether everything is written, published, committed and confirmed.
func (f *crashFixture) finished() bool {
	select {
	case <-f.written:
		return f.ledger.complete() && f.db.ConfirmedPosition() == f.db.EndPosition()
	default:
		return false
	}
}

// runOnce is one run under one lease; it ends by the crash, or when all is finished.
func (f *crashFixture) runOnce(t *testing.T) error {
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	f.crash.begin(cancel)
	f.db.Disconnect() // closes the connections of a killed process

	p := newPipeline(t, f.db, f.openSink)
	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx, f.cluster.grant()) }()

	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for range 1000 { // 20 s in the bubble
		select {
		case err := <-ended:
			return err
		case <-tick.C:
			if f.finished() {
				cancel(errDone)
			}
		}
	}

	cancel(errDone)
	return fmt.Errorf("still running after 20 s: %w", <-ended)
}

// crashAt crashes a run at the point, and starts new runs until everything is published. It reports
// whether the point was reached n times.
func crashAt(t *testing.T, m crashMode, point string, nth int) (hit bool) {
	synctest.Test(t, func(t *testing.T) {
		c := &crash{mode: m, at: point, nth: nth}
		w := newCrashFixture(t, c)

		var err error
		for runs := 0; runs < 3 && !w.finished(); runs++ {
			if err = w.runOnce(t); !errors.Is(err, errCrash) && !errors.Is(err, errDone) {
				t.Errorf("run %d: got the error %v, want that of the crash", runs+1, err)
			}
		}

		if verdict := w.ledger.verdict(); verdict != "" {
			t.Errorf("%s at %q, time %d: %s", m, point, nth, verdict)
		} else if !w.finished() {
			t.Errorf("%s at %q, time %d: got %q confirmed and the last error %v, want all up to %q",
				m, point, nth, w.db.ConfirmedPosition(), err, w.db.EndPosition())
		}
		hit = c.hit
	})
	return hit
}

// TestRun_SurvivesEveryCrashPoint brings a run down at each of its calls to the outside, before
// and after the call has taken effect, in three ways. In each case, all
// changes are published in the end, in order, and no position is ever ahead of Kafka.
func TestRun_SurvivesEveryCrashPoint(t *testing.T) {
	if crashAt(t, failing, "nowhere", 1) {
		t.Error("got a crash without a crash point, want none")
	}

	points := []string{"Publish, half"}
	for _, call := range []string{
		"Opening the sink", "Declare", "Cover", "Head", "Commit", "Open", "Next", "Use", "Raise", "Publish", "Confirm",
	} {
		points = append(points, call+", before", call+", after")
	}

	for _, m := range []crashMode{failing, ending, killing} {
		for _, point := range points {
			nth := 1
			for !t.Failed() && crashAt(t, m, point, nth) {
				nth++
			}
			if nth == 1 && !t.Failed() {
				t.Errorf("%s: no run came to %q, want every call to be crashed", m, point)
			}
		}
	}
}
