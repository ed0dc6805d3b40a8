package apply

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// redShard holds every fourth document. No search works while it is down.
type redShard struct{ *fixture }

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
		shard := redShard{r.fixture}
		r.respondWith(shard.respond)
		wantStale := func(want int) {
			t.Helper()
			r.kafka.Pass(6 * time.Second)
			if r.CountDifferences() != want {
				t.Errorf("got %d stale documents, want the %d of the shard", r.CountDifferences(), want)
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
		if got, size := r.handler.cfg.state().Rejected, r.requestSize(); len(got) > 0 || size < write.MaxKeys {
			t.Errorf("got the rejections %v and requests of %d, want none, and large requests", got, size)
		}

		r.respondWith(func([]target.Document) error { return nil })
		wantStale(0)
		r.requireCaughtUp()
	})
}

func TestDelayMessage_IsWrittenIfLookupFails(t *testing.T) {
	r := newFixture(t, 1)
	r.writing.Target.Reader = redShard{r}
	r.SetRows(0, 1, "new")

	r.handle(asDelayMessage(message(memtest.Key(0), 'u', 10)))
	if r.CountDifferences() != 0 {
		t.Error("got a stale document, want it written")
	}
}
