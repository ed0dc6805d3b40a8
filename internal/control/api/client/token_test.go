package client

import (
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
)

func TestClient_WithTokenSendsNothingToServerWithoutHandshake(t *testing.T) {
	for name, start := range map[string]func(*httptest.Server){
		"HTTP":  (*httptest.Server).Start,
		"HTTPS": (*httptest.Server).StartTLS,
	} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			t.Errorf("%s: got a request for %s, want none", name, r.URL)
		}))
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		start(server)
		t.Cleanup(server.Close)

		c, err := New(config.HTTP{Token: "admin", ReadToken: "reader"}, server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, readErr := c.Status(t.Context())
		_, commandErr := c.Execute(t.Context(), "/api/acknowledge", api.Acknowledge{})

		for _, err := range []error{readErr, commandErr} {
			if !errors.Is(err, handshake.ErrOtherProtocol) || !isTLSError(err) {
				t.Errorf("%s: got %v, want a failed handshake, with its fix", name, err)
			}
		}
	}
}
