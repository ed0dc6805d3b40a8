package lockout_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/lockout"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

var (
	errRefused = errors.New("access denied")
	errDown    = errors.New("connection refused")
)

// server counts the attempts that reach it.
type server struct {
	answer   error
	password string
	attempts atomic.Int64
}

func (s *server) login(maxPause time.Duration) lockout.Login {
	return lockout.Login{
		Server:    "db:3306",
		Identity:  func() string { return s.password },
		IsRefusal: func(err error) bool { return errors.Is(err, errRefused) },
		MaxPause:  maxPause,
	}
}

func (s *server) accept(ctx context.Context) error {
	s.attempts.Add(1)
	wait.For(ctx, time.Millisecond)
	return s.answer
}

// retry lets ten connections each try once in every interval.
func (s *server) retry(ctx context.Context, t *testing.T, maxPause, interval, total time.Duration) {
	t.Helper()

	for range total / interval {
		var connections sync.WaitGroup
		for range 10 {
			connections.Go(func() {
				if err := s.login(maxPause).Try(ctx, s.accept); !errors.Is(err, s.answer) {
					t.Errorf("got %v, want %v", err, s.answer)
				}
			})
		}

		connections.Wait()
		wait.For(ctx, interval)
	}
}

func TestTry_SpacesOutOnlyRefusals(t *testing.T) {
	const month = 30 * 24 * time.Hour

	for name, tt := range map[string]struct {
		answer                    error
		maxPause, interval, total time.Duration
		atLeast, atMost           int64
	}{
		"minutes of refusals":  {errRefused, 0, time.Second, 150 * time.Second, 5, 20},
		"a month of refusals":  {errRefused, 0, 30 * time.Minute, month, 20, 49},
		"a limit on the pause": {errRefused, lockout.MaxPause, time.Minute, 5 * time.Hour, 50, 80},
		"an outage":            {errDown, 0, time.Second, time.Minute, 600, 600},
		"no failure":           {nil, 0, time.Second, time.Minute, 600, 600},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &server{answer: tt.answer}
			s.retry(lockout.WithRecord(t.Context()), t, tt.maxPause, tt.interval, tt.total)

			if got := s.attempts.Load(); got < tt.atLeast || got > tt.atMost {
				t.Errorf("%s: got %d attempts, want %d to %d", name, got, tt.atLeast, tt.atMost)
			}
		})
	}
}

func TestTry_EndsPauseOnceCauseIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := lockout.WithRecord(t.Context())
		s := &server{answer: errRefused}
		try := func(step string, want error) {
			t.Helper()
			if err := s.login(0).Try(ctx, s.accept); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", step, err, want)
			}
		}

		try("the first attempt", errRefused)
		s.answer = nil
		try("during the pause", errRefused)

		s.password = "new"
		try("with a new password", nil)
		s.password = ""

		wait.For(ctx, 2*time.Second)
		s.answer = errDown
		try("while the server restarts", errDown)
		s.answer = nil
		try("after the restart", nil)
		try("once more", nil)
	})
}

func TestTry_AdmitsLoginWithinRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := lockout.WithRecord(t.Context())
		s := &server{answer: errRefused}
		command := func() error {
			return s.login(0).Try(ctx, func(ctx context.Context) error { return s.login(0).Try(ctx, s.accept) })
		}

		if err := command(); !errors.Is(err, errRefused) {
			t.Fatalf("got %v, want %v", err, errRefused)
		}

		s.answer = nil
		wait.For(ctx, 2*time.Second)
		if err := command(); err != nil {
			t.Errorf("got %v after the pause, want no error", err)
		}
	})
}

// webServer accepts one token.
type webServer struct{ requests int }

func (*webServer) CloseIdleConnections() {}

func (s *webServer) RoundTrip(request *http.Request) (*http.Response, error) {
	s.requests++
	if request.Header.Get("Authorization") == "right" {
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("welcome"))}, nil
	}
	return &http.Response{StatusCode: http.StatusUnauthorized, Body: io.NopCloser(strings.NewReader("go away"))}, nil
}

func TestTransport_RepeatsRefusalDuringPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := lockout.WithRecord(t.Context())
		s := &webServer{}

		for i, step := range []struct {
			token, body string
			requests    int
		}{{"wrong", "go away", 1}, {"wrong", "go away", 1}, {"right", "welcome", 2}, {"", "go away", 3}, {"", "go away", 4}} {
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://search.example/", nil)
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Authorization", step.token)

			response, err := (&lockout.Transport{Next: s}).RoundTrip(request)
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(response.Body)
			response.Body.Close()

			if string(body) != step.body || s.requests != step.requests {
				t.Errorf("step %d: got %q after %d requests, want %q after %d", i, body, s.requests, step.body, step.requests)
			}
		}
	})
}
