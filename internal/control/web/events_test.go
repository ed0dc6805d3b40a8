package web_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

func TestEvents_NeedTokenForDetailsAndMostTexts(t *testing.T) {
	for kind, wantText := range map[api.EventKind]bool{
		api.EventLeader: true, api.EventNode: true, api.EventBackfill: true, api.EventReload: true,
		api.EventProblem: false, api.EventResolved: false, api.EventGap: false, api.EventLoad: false, api.EventCommand: false,
	} {
		r := &reporter{events: []api.Event{{Kind: kind, Store: "search", Text: "its text", Detail: "its detail"}}}
		url := startServer(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry())

		got := request(t, http.MethodGet, url+"/api/events", "").body
		if strings.Contains(got, "its text") != wantText || strings.Contains(got, `"detail"`) || !strings.Contains(got, "search") {
			t.Errorf("%s: got %s, want the store, no detail, and the text: %t", kind, got, wantText)
		}
	}
}
