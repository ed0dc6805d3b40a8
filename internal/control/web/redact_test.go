package web_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

func TestRejectionReasons_NeedToken(t *testing.T) {
	url := start(t, web.Config{Token: "s3cret"}, &reporter{status: api.Status{Stores: exampleStores()}}, prometheus.NewRegistry())
	for _, path := range []string{"/", "/api/status", "/api/stores"} {
		for authorization, want := range map[string]bool{"": false, "Bearer wrong": false, "Bearer s3cret": true, password("s3cret"): true} {
			got := ask(t, http.MethodGet, url+path, authorization)
			if shown := strings.Contains(got.body, "is out of range"); got.code != http.StatusOK || shown != want {
				t.Errorf("%s with %q: got %d and the reason: %t, want 200 and %t", path, authorization, got.code, shown, want)
			}
		}
	}
}
