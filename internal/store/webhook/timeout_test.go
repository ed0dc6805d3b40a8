package webhook

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// slowTransport responds after its duration.
type slowTransport time.Duration

func (s slowTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	select {
	case <-time.After(time.Duration(s)):
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

func TestDeleteBelowVersion_AdaptsItsTimeoutToTheReceiver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		made, err := New(Config{URL: "http://127.0.0.1"}, "search")
		if err != nil {
			t.Fatal(err)
		}
		r := made.Writer.(*receiver)
		r.client.Transport = slowTransport(3 * time.Minute)

		for attempt, want := range []bool{false, false, false, true, true} {
			if err := r.DeleteBelowVersion(t.Context(), "fill", 1); (err == nil) != want {
				t.Errorf("attempt %d: got %v, want success: %t", attempt+1, err, want)
			}
		}

		if r.TryWrite(t.Context(), target.Document{}) == nil {
			t.Error("got a response to another request, want the usual timeout")
		}
	})
}

func TestPost_DatesTimeoutFromItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		made, err := New(Config{URL: "http://127.0.0.1"}, "search")
		if err != nil {
			t.Fatal(err)
		}
		r := made.Writer.(*receiver)
		r.client.Transport = slowTransport(time.Hour)

		sent := time.Now()
		got := condition.Of("", r.TryWrite(t.Context(), target.Document{}))
		if len(got) != 1 || got[0].Headline() != "the receiver at 127.0.0.1 does not respond" || !got[0].Since.Equal(sent) {
			t.Errorf("got %+v, want a receiver that has not responded since %v", got, sent)
		}
	})
}
