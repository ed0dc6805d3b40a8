package documents

import (
	"context"
	"errors"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/visibility"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// fakeDatabase also serves as each of its own connections. It simulates what would take a real
// server minutes.
type fakeDatabase struct {
	source.Reader
	source.TenantCatalog

	run    func(ctx context.Context, keys []Key) error // if it returns nil, each key has a row
	answer func([]source.Commit) Visibility
	open   atomic.Int32
}

func (d *fakeDatabase) IsPrimaryFor(context.Context, source.Position) (bool, error) { return true, nil }

func (d *fakeDatabase) Prepare(context.Context, source.Query) (Statement, error) { return d, nil }
func (d *fakeDatabase) Renew(context.Context) error                              { return nil }
func (d *fakeDatabase) KeyKinds() []source.Kind                                  { return []source.Kind{source.Int} }

func (d *fakeDatabase) MainTableFilter() MainTableFilter { return MainTableFilter{} }

func (*fakeDatabase) Lend(source.Query) (Statement, error) { return nil, ErrOutdated }

func (d *fakeDatabase) Close() error {
	d.open.Add(-1)
	return nil
}

func (d *fakeDatabase) Columns() []source.ResultColumn { return nil }
func (d *fakeDatabase) OverriddenSettings(context.Context) ([]OverriddenSetting, error) {
	return nil, nil
}
func (d *fakeDatabase) Set(context.Context, string, string) error          { return nil }
func (d *fakeDatabase) IsCloneOf(string) bool                              { return false }
func (d *fakeDatabase) QueryValue(context.Context, string) (string, error) { return "", nil }

func (d *fakeDatabase) Run(ctx context.Context, keys []Key, _ []source.Commit, found func(int, []source.Field)) error {
	if err := d.run(ctx, keys); err != nil {
		return err
	}
	for n := range keys {
		found(n, nil)
	}
	return nil
}

func (d *fakeDatabase) loader(t *testing.T) *Loader[*fakeDatabase] {
	t.Helper()
	router, err := route.New("shop", nil, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	return New(Database[*fakeDatabase]{
		Connect: func(context.Context, source.Position) (*fakeDatabase, error) {
			d.open.Add(1)
			return d, nil
		},
		Watch: func(commits []source.Commit) VisibilityCheck[*fakeDatabase] {
			return func(context.Context, *fakeDatabase) (Visibility, error) { return d.answer(commits), nil }
		},
		Explain: func(err error) error { return err }, Selector: router,
	}, func() source.Position { return "" })
}

// count loads the keys from 0 to n-1.
func count(ctx context.Context, d source.Documents, n int) (found, rejected int, err error) {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = strconv.Itoa(i)
	}
	err = d.Load(ctx, keys, func(_ int, _ []source.Field, why error) error {
		if why != nil {
			rejected++
		} else {
			found++
		}
		return nil
	})
	return found, rejected, err
}

// slowStatement returns a fake statement that takes a fixed time per key.
func slowStatement(each *time.Duration, timeouts *int) func(context.Context, []Key) error {
	return func(ctx context.Context, keys []Key) error {
		needs := *each * time.Duration(len(keys))
		wait.For(ctx, min(needs, Timeout))
		if needs > Timeout {
			*timeouts++
			return &RowError{Slow: true}
		}
		return nil
	}
}

func TestLoad_ShrinksBatchesAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		each := 15 * time.Millisecond
		timeouts := 0
		d := (&fakeDatabase{run: slowStatement(&each, &timeouts)}).loader(t).NewDocumentReader(source.Query{})
		if found, _, err := count(t.Context(), d, 5000); found != 5000 || err != nil || timeouts != 3 {
			t.Errorf("got %d documents, %v and %d timeouts, want 5000 after those of 1000, 500 and 500 keys",
				found, err, timeouts)
		}

		each = time.Microsecond
		_, _, err := count(t.Context(), d, 5000)
		if size := d.(*documents[*fakeDatabase]).maxBatch.Get(); err != nil || size != maxKeys {
			t.Errorf("got %v and batches of %d keys, want %d again", err, size, maxKeys)
		}
	})
}

func TestLoad_SmallQueriesRunBeforeLargeOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		each := time.Millisecond
		d := (&fakeDatabase{run: slowStatement(&each, new(int))}).loader(t).NewDocumentReader(source.Query{})
		var bulk sync.WaitGroup
		defer bulk.Wait()
		for range 5 * maxConns {
			bulk.Go(func() {
				if found, _, err := count(t.Context(), d, maxKeys); found != maxKeys || err != nil {
					t.Errorf("got %d documents and %v, want %d", found, err, maxKeys)
				}
			})
		}

		synctest.Wait()
		began := time.Now()
		if _, _, err := count(t.Context(), d, 1); err != nil || time.Since(began) != each {
			t.Errorf("got %v after %s, want no wait", err, time.Since(began))
		}
	})
}

func TestLoad_FailsAfterConsecutiveTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		each := time.Minute
		timeouts := 0
		d := (&fakeDatabase{run: slowStatement(&each, &timeouts)}).loader(t).NewDocumentReader(source.Query{})

		_, rejected, err := count(t.Context(), d, 1000)
		if kafkasync.ClassOf(err) != kafkasync.Wait || timeouts > 20 || rejected >= maxSlowKeysInARow {
			t.Errorf("got %v after %d timeouts and %d rejected documents, want a Fault after a few",
				err, timeouts, rejected)
		}
	})
}

func TestLoad_TimesOutOnUnresponsiveServerAndOpensAtMostThreeConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeDatabase{run: func(ctx context.Context, _ []Key) error {
			<-ctx.Done()
			return errors.New("closed")
		}}
		l := s.loader(t)

		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				_, _, err := count(t.Context(), l.NewDocumentReader(source.Query{}), 1)
				if !errors.Is(err, errNoResponse) {
					t.Errorf("got %v, want %v", err, errNoResponse)
				}
			})
		}

		synctest.Wait()
		if s.open.Load() != 3 {
			t.Errorf("got %d connections, want 3", s.open.Load())
		}

		all.Wait()
		if s.open.Load() != 0 {
			t.Errorf("got %d connections that are still open, want none", s.open.Load())
		}
	})
}

func TestLoader_CloseLetsConnectionsInUseFinish(t *testing.T) {
	s := &fakeDatabase{}
	l := s.loader(t)
	s.run = func(ctx context.Context, _ []Key) error {
		l.Close(ctx)
		return nil
	}

	if _, _, err := count(t.Context(), l.NewDocumentReader(source.Query{}), 1); err != nil || s.open.Load() != 0 {
		t.Errorf("got %v and %d open connections, want none", err, s.open.Load())
	}
}

func TestAwaitVisible_WaitsOnlyOnceForCommitsLostInFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := (&fakeDatabase{answer: func(all []source.Commit) Visibility { return Visibility{Lacked: all} }}).loader(t)
		failover := time.Now()

		for _, c := range []struct {
			committed time.Duration
			waits     bool
		}{{-2 * time.Second, true}, {-time.Second, false}, {10 * time.Second, true}} {
			began := time.Now()
			err := l.AwaitVisible(t.Context(), []source.Commit{{Xid: 7, At: failover.Add(c.committed)}})
			if took := time.Since(began); err != nil || (took >= visibility.UnknownTimeout) != c.waits {
				t.Errorf("a commit %s after the failover: got %v after %s, want a wait: %v",
					c.committed, err, took, c.waits)
			}
		}
	})
}

func TestAwaitVisible_NeverGivesUpOnCommitThatIsLoggedButNotYetVisible(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*visibility.UnknownTimeout)
		defer cancel()
		l := (&fakeDatabase{answer: func([]source.Commit) Visibility { return Visibility{Running: true} }}).loader(t)
		if err := l.AwaitVisible(ctx, []source.Commit{{Xid: 7}}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a wait until the deadline", err)
		}
	})
}

func TestReaderOnReplica_ReportsRefusalIfDeadlineEndsNextDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeDatabase{}
		dials := 0
		db := s.loader(t).db
		db.Replica = &Replica[*fakeDatabase]{
			Connect: func(context.Context) (*fakeDatabase, error) {
				dials++
				if dials > 1 {
					return nil, os.ErrDeadlineExceeded
				}
				return s, nil
			},
			Mark: fixedMark,
			Replayed: func(*fakeDatabase, context.Context, source.Position) (source.Position, bool, error) {
				return "2", true, nil
			},
			Contains: func(*fakeDatabase, context.Context, source.Position) (bool, error) { return false, nil },
		}

		reader := New(db, func() source.Position { return "" }).NewDocumentReader(source.Query{}).(source.Replicated)
		if _, err := reader.ReaderOnReplica(t.Context(), 5*time.Second); !errors.Is(err, errDiverged) {
			t.Errorf("got %v, want %v", err, errDiverged)
		}
	})
}
