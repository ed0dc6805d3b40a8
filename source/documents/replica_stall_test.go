package documents

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// fakeReplica is a read replica that needs a number of polls to catch up.
type fakeReplica struct {
	pollsBehind int
	stall       time.Duration // of the next poll
}

func (r *fakeReplica) replayed(
	_ *fakeDatabase, ctx context.Context, mark source.Position,
) (source.Position, bool, error) {
	stall := r.stall
	r.stall = 0
	if !wait.For(ctx, stall) {
		return "", false, context.Cause(ctx)
	}

	r.pollsBehind--
	return mark, r.pollsBehind < 0, nil
}

func fixedMark(*fakeDatabase, context.Context, []source.Commit) (Mark, error) {
	return Mark{At: "1"}, nil
}

func (r *fakeReplica) reader(t *testing.T) source.Replicated {
	t.Helper()
	server := &fakeDatabase{run: func(context.Context, []Key) error { return nil }}

	db := server.loader(t).db
	db.Replica = &Replica[*fakeDatabase]{
		Connect:  func(context.Context) (*fakeDatabase, error) { return server, nil },
		Mark:     fixedMark,
		Replayed: r.replayed,
		Contains: func(*fakeDatabase, context.Context, source.Position) (bool, error) { return true, nil },
	}

	l := New(db, func() source.Position { return "" })
	t.Cleanup(func() { l.Close(t.Context()) })
	return l.NewDocumentReader(source.Query{Table: "t"}).(source.Replicated)
}

func TestReadReplica_StallDoesNotCountAsLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := fakeReplica{pollsBehind: 2, stall: wait.MaxStall}
		replica := stalled
		scan, err := replica.reader(t).ReaderOnReplica(t.Context(), 2*time.Second)
		if err != nil {
			t.Fatalf("opening a reader: got %v, want nil", err)
		}

		replica = stalled
		if found, _, err := count(t.Context(), scan, 1); found != 1 || err != nil {
			t.Errorf("loading: got %d documents and %v, want one", found, err)
		}
	})
}

func TestReaderOnReplica_GivesUpOnLaggingOrSilentReplica(t *testing.T) {
	for _, tt := range []struct {
		replica           fakeReplica
		timeout, wantTook time.Duration
		wantBehind        bool
	}{
		{fakeReplica{pollsBehind: 1000}, 2 * time.Second, 2 * time.Second, true},
		{fakeReplica{pollsBehind: 1000}, 5 * time.Second, 5 * time.Second, true},
		{fakeReplica{stall: time.Hour}, 5 * time.Second, 5 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, err := tt.replica.reader(t).ReaderOnReplica(t.Context(), tt.timeout)

			took := time.Since(began)
			behind := errors.Is(err, source.ErrReplicaBehind)
			if err == nil || behind != tt.wantBehind || took != tt.wantTook {
				t.Errorf("got %v after %v, want an error (behind: %t) after %v", err, took, tt.wantBehind, tt.wantTook)
			}
		})
	}
}
