package write_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// busyTarget counts the writes that run at once.
type busyTarget struct {
	target.Writer

	mu            sync.Mutex
	running, most int
}

func (b *busyTarget) Write(ctx context.Context, _ string, _ []target.Document) (map[string]error, error) {
	b.add(1)
	defer b.add(-1)

	wait.For(ctx, time.Second)
	return map[string]error{}, nil
}

func (b *busyTarget) add(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.running += n
	b.most = max(b.most, b.running)
}

func TestWrite_HoldsOneLargeDocumentForAllStores(t *testing.T) {
	const stores = 3
	for size, want := range map[int]int{100: stores, source.LargeRowBytes + 1: 1} {
		synctest.Test(t, func(t *testing.T) {
			memory, dest := &write.Pool{}, &busyTarget{}
			row := strings.Repeat("x", size)

			var writers sync.WaitGroup
			for range stores {
				w := memtest.New(1)
				w.SetRows(0, 1, row)
				cfg := w.WriteConfig()
				cfg.Memory = memory
				cfg.Target.Writer = dest

				writers.Go(func() {
					err := write.NewWriter(cfg, write.NewLoader(cfg, w)).Write(t.Context(), target.NewDocuments(keysOf(w), 4))
					if err != nil || cfg.Written.Load() != 1 {
						t.Errorf("got %v and %d written documents, want one", err, cfg.Written.Load())
					}
				})
			}
			writers.Wait()

			if dest.most != want {
				t.Errorf("documents of %d bytes: got %d writes at once, want %d", size, dest.most, want)
			}
		})
	}
}

func TestWrite_RejectsDocumentAboveLimitByName(t *testing.T) {
	w := memtest.New(3)
	w.SetRows(0, 3, "new")
	w.SetRows(1, 2, strings.Repeat("\x01", source.MaxRowBytes/5)) // each byte becomes six

	cfg := w.WriteConfig()
	if err := write.NewWriter(cfg, write.NewLoader(cfg, w)).Write(t.Context(), target.NewDocuments(keysOf(w), 4)); err != nil {
		t.Fatal(err)
	}

	rejected := w.Record.Live.Rejections()
	if len(rejected) != 1 || !strings.Contains(rejected[memtest.Key(1)], "64 MiB") {
		t.Errorf("got the rejections %v, want the large document with the limit", rejected)
	}
	if w.Docs[memtest.Key(1)].Body != nil || w.CountDifferences() != 1 {
		t.Errorf("got the documents %v, want its old copy removed, and the others current", w.ExistingIDs())
	}
}
