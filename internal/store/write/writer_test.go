package write_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

func keysOf(w *memtest.World) []string { return slices.Sorted(maps.Keys(w.Rows)) }

// slowWriter takes a second for each document, and fails for more than limit.
type slowWriter struct {
	*memtest.World

	limit *int
}

func (s slowWriter) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	if len(docs) > *s.limit {
		return nil, errors.New("too many")
	}
	wait.For(ctx, time.Duration(len(docs))*time.Second)
	s.SetRows(99, 100, "new")
	return s.World.Write(ctx, generation, docs)
}

func TestWrite_ReloadsDocumentsThatWaitedForSlowTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := memtest.New(100)
		cfg := w.WriteConfig()
		limit := 10
		cfg.Target.Writer = slowWriter{w, &limit}
		writer := write.NewWriter(cfg, write.NewLoader(cfg, w))

		for range 4 { // each failure halves the requests
			if writer.Write(t.Context(), target.NewDocuments(keysOf(w), 4)) == nil {
				t.Fatal("got no error for a large request, want one")
			}
		}

		limit = 100
		err := writer.Write(t.Context(), target.NewDocuments(keysOf(w), 4))
		if written := cfg.Written.Load(); err != nil || w.CountDifferences() > 0 || written != 100 {
			t.Errorf("got %v, %d differences and %d writes, want the new row, and each of 100 written once",
				err, w.CountDifferences(), written)
		}
	})
}

func TestMemory_IsSharedAmongHangingWrites(t *testing.T) {
	w := memtest.New(1000)
	w.SetRows(0, 1000, strings.Repeat("x", 4000))
	const writes = 48
	loader := write.NewLoader(w.WriteConfig(), w)
	held := 0
	stop := errors.New("stop")

	var hang func(depth int) error
	hang = func(depth int) error {
		all := target.NewDocuments(keysOf(w), 4)
		return loader.LoadInSlot(t.Context(), all, func(docs []target.Document, _ map[string]error) error {
			held += len(docs) * len(docs[0].Body)
			if depth == writes {
				return stop
			}
			return hang(depth + 1)
		})
	}

	if err := hang(1); !errors.Is(err, stop) || held > 32<<20+writes*128<<10 {
		t.Errorf("got %v and %d MiB of documents, want about 32", err, held>>20)
	}
}
