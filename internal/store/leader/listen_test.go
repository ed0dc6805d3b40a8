package leader

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
)

// leading is the part of a leader's Raft state that Listen uses.
type leading struct{ Records }

func (leading) Status() raftstate.Status {
	return raftstate.Status{ID: "a", Leader: "a"}
}

func TestListen_ReturnsOnChangeOrTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(&config.Config{}, leading{}, nil, nil, slog.New(slog.DiscardHandler))
		h, _ := s.stateOf("search", nil)
		news := h.news
		takes := func(what string, o api.ListenStore, want time.Duration) {
			t.Helper()
			began := time.Now()
			if _, err := s.Listen(t.Context(), o); err != nil || time.Since(began) != want {
				t.Errorf("%s: got %v after %v, want a return after %v", what, err, time.Since(began), want)
			}
		}
		takes("no news", api.ListenStore{Store: "search", News: news, Timeout: time.Millisecond}, time.Millisecond)
		// The timeout is aligned to the report interval.
		takes("a long timeout", api.ListenStore{Store: "search", News: news, Timeout: time.Hour}, record.ReportEvery-time.Millisecond)
		takes("the news of a former leader", api.ListenStore{Store: "search", News: news - 1, Timeout: time.Second}, 0)
		time.AfterFunc(time.Millisecond, func() { s.announce("other") })
		time.AfterFunc(2*time.Millisecond, func() { s.announce("search") })
		takes("news", api.ListenStore{Store: "search", News: news, Timeout: time.Second}, 2*time.Millisecond)
		takes("news before the call", api.ListenStore{Store: "search", News: news, Timeout: time.Second}, 0)
	})
}
