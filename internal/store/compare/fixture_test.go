package compare

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// fixture is a reconciler and a verifier in a memtest.World.
type fixture struct {
	*memtest.World

	t          *testing.T
	cfg        *Config
	reconciler *Reconciler
	verifier   *Verifier

	barrier         func() // is called for each wait for the backlog
	catchUp         func() error
	backgroundShare float64
}

func newFixture(t *testing.T, rows int) *fixture {
	r := &fixture{World: memtest.New(rows), t: t, barrier: func() {}}
	r.restart()
	return r
}

func withFixture(t *testing.T, rows int, test func(*testing.T, *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, rows)) })
}

// restart replaces the process, and keeps the record.
func (r *fixture) restart() {
	c := r.WriteConfig()
	sample := NewSample(r.Record.Live, r)
	c.OnWritten = sample.RecordWrites
	loader := write.NewLoader(c, r.World)

	r.cfg = &Config{
		Generation: c.Generation,
		Target:     c.Target,
		Loader:     loader,
		Writer:     write.NewWriter(c, loader),
		Leader:     r,
		Backlog:    r,
		Pacers:     NewBudgets(r.backgroundShare, 0).NewPacers(record.DefaultReconcileShare),
		Meter:      c.Meter,
		MayRun:     c.MayRun,
		CatchUp:    func(context.Context) error { return r.catchUp() },
		LossDelay:  6 * time.Second,
		OnRetry:    func() {},
		Logger:     c.Logger,
		Sample:     sample,
		OnMissing:  func() {},
		Wake:       func() {},
	}
	r.reconciler = NewReconciler(r.cfg)
	r.verifier = NewVerifier(r.cfg)
}

func (r *fixture) AwaitHandled(context.Context) error   { r.barrier(); return nil }
func (r *fixture) AwaitCommitted(context.Context) error { r.barrier(); return nil }

func (r *fixture) ReserveVersion(ctx context.Context) (int64, error) {
	answer, err := r.Poll(ctx)
	r.barrier()
	return 2 * answer.Seq, err
}

// run calls a task once, with the leader's current answer.
func (r *fixture) run(ctx context.Context, do func(context.Context, *record.Answer, *record.Generation) error) error {
	answer, err := r.Poll(ctx)
	if err != nil {
		return err
	}
	return do(ctx, answer, answer.Record.Live)
}

// deliverMessage writes the document of a row, as its message would.
func (r *fixture) deliverMessage(i int) {
	r.Seq++
	if err := r.cfg.Writer.Write(r.t.Context(), target.NewDocuments([]string{memtest.Key(i)}, 2*r.Seq)); err != nil {
		r.t.Error(err)
	}
}

func newLister(r *fixture, n int) *memtest.Lister {
	l := memtest.NewLister(r.World, n)
	r.cfg.Target.Reader = l
	return l
}
