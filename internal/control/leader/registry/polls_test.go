package registry

import (
	"encoding/json"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
)

// leaderRecords is the part of a leader's Raft state that Listen uses.
type leaderRecords struct{ Raft }

func (leaderRecords) Status() raftstate.Status {
	return raftstate.Status{ID: "a", Leader: "a"}
}

func TestLongPoll_ReturnsOnStoreChangeOrTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(&config.Config{}, leaderRecords{}, nil)
		s.Receive("search", &record.Report{Process: "1"})
		news := s.Revision("search")
		expectReturnAfter := func(what string, known int64, want time.Duration) {
			t.Helper()
			began := time.Now()
			poll := api.AllStoresLongPoll{Process: "1", News: map[string]int64{"search": known}}
			if _, err := s.LongPollAllStores(t.Context(), poll); err != nil || time.Since(began) != want {
				t.Errorf("%s: got %v after %v, want a return after %v", what, err, time.Since(began), want)
			}
		}

		expectReturnAfter("no news", news, record.ReportEvery)
		expectReturnAfter("the news of a former leader", news-1, 0)

		time.AfterFunc(time.Millisecond, func() { s.Wake("other") })
		time.AfterFunc(2*time.Millisecond, func() { s.Wake("search") })
		expectReturnAfter("news", news, 2*time.Millisecond)
		expectReturnAfter("news before the call", news, 0)

		// The timeout is aligned to the report interval.
		expectReturnAfter("no further news", s.Revision("search"), record.ReportEvery-2*time.Millisecond)
	})
}

func (leaderRecords) Ready() error { return nil }

func TestLongPoll_ReturnsWhenProcessJoinsOrDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(&config.Config{}, leaderRecords{}, nil)
		s.Receive("search", &record.Report{Process: "dead"})
		s.Receive("search", &record.Report{Process: "idle"})
		known := map[string]int64{"search": s.Revision("search"), "unreported": 0}

		// awaitNews polls until there is news, and returns the news of search.
		awaitNews := func(what string, want time.Duration) int64 {
			t.Helper()
			var bulletin record.LongPollResponse
			began := time.Now()
			for len(bulletin.News) == 0 && time.Since(began) < time.Hour {
				result, err := s.LongPollAllStores(t.Context(), api.AllStoresLongPoll{Process: "idle", News: known})
				if err := errors.Join(err, json.Unmarshal(result.Answer, &bulletin)); err != nil {
					t.Fatal(err)
				}
			}

			if took := time.Since(began); took != want || len(bulletin.News) != 1 {
				t.Errorf("%s: got %v after %v, want news of search after %v", what, bulletin.News, took, want)
			}
			maps.Copy(known, bulletin.News)
			return known["search"]
		}

		awaitNews("the other process expires", record.ProcessTimeout+record.ReportEvery)
		if live := s.Live("search"); len(live) != 1 || live[0].Process != "idle" {
			t.Errorf("got the processes %+v, want only the one that polls", live)
		}

		time.AfterFunc(time.Millisecond, func() { s.Wake("other") })
		time.AfterFunc(time.Second, func() { s.Receive("search", &record.Report{Process: "new"}) })
		awaitNews("a process joins", time.Second)

		if news := awaitNews("the own report is too old", 8*time.Second); news != 0 {
			t.Errorf("got the news %d, want 0, which asks for a report", news)
		}
	})
}
