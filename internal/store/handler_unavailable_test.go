package store

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// redShard holds every fourth document. No search works while it is down.
type redShard struct{ *passFixture }

func (redShard) ListHashes(context.Context, string, []string) ([]target.Stored, error) {
	return nil, errors.New("a partial result")
}

func (redShard) respond(docs []target.Document) error {
	down := &target.UnavailableError{}
	for _, d := range docs {
		if n, _ := strconv.Atoi(d.ID); n%4 == 0 {
			down.Add(d.ID, errors.New("the shard is not active"))
		}
	}
	return down.OrNil()
}

func TestUnavailableShard_DelaysOnlyItsOwnDocuments(t *testing.T) {
	withConsumer(t, 4000, func(r *consumerFixture) {
		shard := redShard{r.passFixture}
		r.respondWith(shard.respond)
		wantStale := func(want int) {
			t.Helper()
			if r.kafka.Pass(6 * time.Second); r.countDifferences() != want {
				t.Errorf("got %d stale documents, want the %d of the shard", r.countDifferences(), want)
			}
		}
		r.update(0, 4, "edit")
		wantStale(1)
		r.update(4, 4000, "bulk")
		wantStale(1000)
		for i := range 20 {
			r.update(i, i+1, "again")
			wantStale(1000)
		}
		r.kafka.WantCommitted("t", 1, 0)
		if got, size := r.generation.cachedRaftState().Refused, r.generation.limiter.size.Get(); len(got) > 0 || size < maxKeys {
			t.Errorf("got the rejections %v and requests of %d, want none, and large requests", got, size)
		}
		r.respondWith(func([]target.Document) error { return nil })
		wantStale(0)
		r.wantCurrent()
	})
}

func TestDelayMessage_IsWrittenIfLookupFails(t *testing.T) {
	r := newPassFixture(t, 1)
	r.generation.reader.Reader = redShard{r}
	r.setRows(0, 1, "new")
	if r.handle(asDelayMessage(message(key(0), 'u', 10))); r.countDifferences() != 0 {
		t.Error("got a stale document, want it written")
	}
}
