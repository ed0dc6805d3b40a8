package leader

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestDrop_WaitsUntilRemovedStoreHasStopped(t *testing.T) {
	for name, tt := range map[string]struct {
		reports  int // after the reload, one each second
		wantLive int
		wantTook time.Duration
	}{
		"at once":             {0, 0, 10 * time.Second},
		"after a slow reload": {6, 0, 16 * time.Second},
		"never":               {30, 1, 11 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := New(&config.Config{}, nil, nil, nil, nil, slog.New(slog.DiscardHandler))
				report := &record.Report{Process: "1"}
				s.stores.Receive("search", report)
				s.stores.SetStores(nil)

				go func() {
					for i := 0; i < tt.reports && wait.For(t.Context(), time.Second); i++ {
						s.stores.Receive("search", report)
					}
				}()

				began := time.Now()
				err := s.awaitRemovedStoreStopped(t.Context(), "search")
				live := s.stores.Live("search")
				took := time.Since(began).Round(time.Second)
				if err != nil || len(live) != tt.wantLive || took != tt.wantTook {
					t.Errorf("got %v and %d processes after %v, want %d after %v",
						err, len(live), took, tt.wantLive, tt.wantTook)
				}
			})
		})
	}
}
