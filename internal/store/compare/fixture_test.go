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

// fixture is a reconciler in a memtest.World.
type fixture struct {
	*memtest.World

	t          *testing.T
	cfg        *Config
	reconciler *Reconciler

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
func (f *fixture) restart() {
	c := f.WriteConfig()
	sample := NewSample(f.Record.Live, f)
	c.OnWritten = sample.RecordWrites
	loader := write.NewLoader(c, f.World)

	f.cfg = &Config{
		Generation:    c.Generation,
		Target:        c.Target,
		Loader:        loader,
		Writer:        write.NewWriter(c, loader),
		Leader:        f,
		Requests:      f,
		Backlog:       f,
		Pacers:        NewBudgets(f.backgroundShare, 0).NewPacers(record.DefaultReconcileShare),
		Meter:         c.Meter,
		MayRun:        c.MayRun,
		CatchUp:       func(context.Context) error { return f.catchUp() },
		AwaitMessages: func(context.Context, time.Time) error { return nil },
		LossDelay:     6 * time.Second,
		OnRetry:       func() {},
		Logger:        c.Logger,
		Sample:        sample,
		OnMissing:     func() {},
		Wake:          func() {},
	}
	f.reconciler = NewReconciler(f.cfg)
}

func (*fixture) Open(*record.Answer, record.RequestKind) (_ record.LeaderRequest, isOpen bool) {
	return record.LeaderRequest{}, false
}

func (*fixture) Confirm(context.Context, record.LeaderRequest) {}

func (f *fixture) AwaitHandled(context.Context) error { f.barrier(); return nil }

func (f *fixture) ReserveVersion(ctx context.Context) (int64, error) {
	answer, err := f.Poll(ctx)
	f.barrier()
	return 2 * answer.Seq, err
}

// run calls a task once, with the leader's current answer.
func (f *fixture) run(ctx context.Context, do func(context.Context, *record.Answer, *record.Generation) error) error {
	answer, err := f.Poll(ctx)
	if err != nil {
		return err
	}
	return do(ctx, answer, answer.Record.Live)
}

// deliverMessage writes the document of a row, as its message would.
func (f *fixture) deliverMessage(i int) {
	f.Seq++
	if err := f.cfg.Writer.Write(f.t.Context(), target.NewDocuments([]string{memtest.Key(i)}, 2*f.Seq)); err != nil {
		f.t.Error(err)
	}
}

func newLister(r *fixture, n int) *memtest.Lister {
	l := memtest.NewLister(r.World, n)
	r.cfg.Target.Reader = l
	return l
}
