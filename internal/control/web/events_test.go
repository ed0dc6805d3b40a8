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
	r := &reporter{events: []api.Event{{Kind: api.EventProblem, Text: "Store search is waiting", Detail: "12.50 is out of range"}}}
	url := start(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry())

	for authorization, want := range map[string]bool{"": false, "Bearer wrong": false, "Bearer s3cret": true, password("s3cret"): true} {
		got := ask(t, http.MethodGet, url+"/api/events", authorization)
		if shown := strings.Contains(got.body, "is out of range"); !strings.Contains(got.body, "Store search is waiting") || shown != want {
			t.Errorf("with %q: got %s, want the event, and its detail: %t", authorization, got.body, want)
		}
	}
}
