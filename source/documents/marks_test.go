package documents

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// markedServers is a primary and its replica. A position is a number.
type markedServers struct {
	written, replayed atomic.Int64
	oldest            atomic.Int64 // the primary's history lacks the positions below
	marks, compared   atomic.Int64 // the statements on the primary
}

// markLatency is how long the answer with a mark travels.
const markLatency = 10 * time.Millisecond

// invisible is the commit that no mark sees.
var invisible = source.Commit{Xid: 13}

func position(n int64) source.Position { return source.Position(strconv.FormatInt(n, 10)) }

func (s *markedServers) readMark(_ *fakeDatabase, ctx context.Context, _ []source.Commit) (Mark, error) {
	s.marks.Add(1)
	mark := Mark{
		At:   position(s.written.Load()),
		Sees: func(commits []source.Commit) bool { return !slices.Contains(commits, invisible) },
	}
	return mark, wait.Sleep(ctx, markLatency)
}

func (s *markedServers) hasReplayed(_ *fakeDatabase, _ context.Context, mark source.Position) (source.Position, bool, error) {
	wanted, err := strconv.ParseInt(string(mark), 10, 64)
	at := s.replayed.Load()
	return position(at), at >= wanted && wanted >= s.oldest.Load(), err
}

func (s *markedServers) contains(_ *fakeDatabase, _ context.Context, at source.Position) (bool, error) {
	s.compared.Add(1)
	n, err := strconv.ParseInt(string(at), 10, 64)
	return n >= s.oldest.Load() && n <= s.written.Load(), err
}

func withMarkedServers(t *testing.T, test func(*testing.T, *markedServers, source.Replicated)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &markedServers{}
		server := &fakeDatabase{run: func(context.Context, []Key) error { return nil }}

		db := server.loader(t).db
		db.Replica = &Replica[*fakeDatabase]{
			Connect:  func(context.Context) (*fakeDatabase, error) { return server, nil },
			Mark:     s.readMark,
			Replayed: s.hasReplayed,
			Contains: s.contains,
		}

		l := New(db, NoCheckpoint)
		defer l.Close(t.Context())
		test(t, s, l.NewDocumentReader(source.Query{Table: "t"}).(source.Replicated))
	})
}

func TestReaderAtNextMark_SharesMarks(t *testing.T) {
	withMarkedServers(t, func(t *testing.T, s *markedServers, r source.Replicated) {
		var callers sync.WaitGroup
		for i := range uint32(500) {
			callers.Go(func() {
				commit := source.Commit{Xid: i}
				_, err := r.ReaderAtNextMark(t.Context(), []source.Commit{commit}, time.Minute)
				if commit == invisible && !errors.Is(err, source.ErrNotVisible) || commit != invisible && err != nil {
					t.Errorf("commit %d: got %v, want an error only for the invisible commit", i, err)
				}
			})
			wait.For(t.Context(), 2*time.Millisecond)
		}
		callers.Wait()

		if got := s.marks.Load(); got != 21 {
			t.Errorf("got %d marks in a second, want 21", got)
		}
	})
}

func TestReaderAtNextMark_NeverUsesMarkFromBeforeCall(t *testing.T) {
	for _, after := range []time.Duration{markLatency / 2, 2 * markLatency} { // in flight, and done
		withMarkedServers(t, func(t *testing.T, s *markedServers, r source.Replicated) {
			var first sync.WaitGroup
			defer first.Wait()
			first.Go(func() { _, _ = r.ReaderAtNextMark(t.Context(), nil, time.Second) })
			wait.For(t.Context(), after)

			s.written.Add(1)
			if _, err := r.ReaderAtNextMark(t.Context(), nil, time.Second); !errors.Is(err, source.ErrReplicaBehind) {
				t.Errorf("%s after another call: got %v, want %v", after, err, source.ErrReplicaBehind)
			}
		})
	}
}

func TestReaderAtNextMark_SurvivesCancellationOfSender(t *testing.T) {
	withMarkedServers(t, func(t *testing.T, _ *markedServers, r source.Replicated) {
		_, _ = r.ReaderAtNextMark(t.Context(), nil, time.Second) // the next round has to wait

		impatient, cancel := context.WithTimeout(t.Context(), markLatency)
		defer cancel()
		go func() { _, _ = r.ReaderAtNextMark(impatient, nil, time.Second) }()
		synctest.Wait()

		if _, err := r.ReaderAtNextMark(t.Context(), nil, time.Second); err != nil {
			t.Errorf("got %v, want nil", err)
		}
	})
}

func TestReaderAtNextMark_DiscardsMarkOfFormerPrimary(t *testing.T) {
	withMarkedServers(t, func(t *testing.T, s *markedServers, r source.Replicated) {
		s.written.Store(1)
		time.AfterFunc(3*time.Second, func() {
			s.oldest.Store(100)
			s.written.Store(100)
			s.replayed.Store(100)
		})

		if _, err := r.ReaderAtNextMark(t.Context(), nil, time.Minute); err != nil || s.marks.Load() != 2 {
			t.Errorf("got %v after %d marks, want nil after 2", err, s.marks.Load())
		}
	})
}

func TestReaderAtNextMark_AsksPrimaryOncePerMark(t *testing.T) {
	withMarkedServers(t, func(t *testing.T, s *markedServers, r source.Replicated) {
		reader, err := r.ReaderAtNextMark(t.Context(), nil, time.Second)
		if err != nil {
			t.Fatal(err)
		}

		if found, _, err := count(t.Context(), reader, 3*maxKeys); found != 3*maxKeys || err != nil || s.compared.Load() != 1 {
			t.Errorf("got %d documents, %v and %d comparisons, want all after one", found, err, s.compared.Load())
		}

		s.replayed.Add(1) // a write of its own
		wait.For(t.Context(), markInterval)
		if found, _, err := count(t.Context(), reader, 1); found != 0 || !errors.Is(err, errDiverged) {
			t.Errorf("after a promotion: got %d documents and %v, want %v", found, err, errDiverged)
		}
	})
}
