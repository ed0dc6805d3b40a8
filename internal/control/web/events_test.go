package web_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

func TestEvents_DetailsNeedToken(t *testing.T) {
	r := &reporter{
		events: []api.Event{{Kind: api.EventProblem, Text: "Store search is waiting", Detail: "12.50 is out of range"}},
	}
	url := startServer(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry())

	for authorization, want := range map[string]bool{
		"":                  false,
		"Bearer wrong":      false,
		"Bearer s3cret":     true,
		basicAuth("s3cret"): true,
	} {
		got := request(t, http.MethodGet, url+"/api/events", authorization)
		shown := strings.Contains(got.body, "is out of range")
		if !strings.Contains(got.body, "Store search is waiting") || shown != want {
			t.Errorf("with %q: got %s, want the event, and its detail: %t", authorization, got.body, want)
		}
	}
}
