package engine

import (
	"context"
	"errors"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/simnet"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

func TestClient_DropsSilentConnectionWithinMinute(t *testing.T) {
	for _, idle := range []time.Duration{0, redial.MaxAge - time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var network simnet.Network
			listener, err := network.Listen(t.Context(), "search.example:80")
			if err != nil {
				t.Fatal(err)
			}

			server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				takes, _ := time.ParseDuration(r.URL.RawQuery)
				wait.For(r.Context(), takes)
			})}
			go func() { _ = server.Serve(listener) }()
			defer server.Close()

			dial := func(ctx context.Context, _, to string) (net.Conn, error) { return network.Dialer("")(ctx, to) }
			c := &Client{
				URL:  "http://search.example",
				HTTP: &http.Client{Transport: redial.NewTransport(&http.Transport{DialContext: dial})},
			}
			send := func(takes string) error { return c.Send(t.Context(), http.MethodGet, "/?"+takes, nil, nil) }

			if err := send("0s"); err != nil {
				t.Fatal(err)
			}

			began := time.Now()
			wait.For(t.Context(), idle)
			if err := send("1h"); !errors.Is(err, ErrTimeout) || time.Since(began) >= time.Minute {
				t.Errorf("idle for %s: got %v after %s, want a timeout within a minute", idle, err, time.Since(began))
			}

			for _, takes := range []string{"54s", "20s", "54s"} { // the last two share a connection
				if err := send(takes); err != nil {
					t.Errorf("a request that takes %s: got %v, want its response", takes, err)
				}
			}
		})
	}
}
