package web_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

func TestRejectionReasons_NeedToken(t *testing.T) {
	stores := exampleStores()
	stores[1].LastError = api.LastErrorOf(fmt.Errorf("sending: %w",
		errors.New("the receiver responds with 500 Internal Server Error: 12.50 is out of range")))
	stores[0].LastError = api.LastErrorOf(fmt.Errorf(`the search engine cannot write the document "a: b" to p-1: %w`,
		errors.New("500 12.50 is out of range")))
	stores[0].Throttle = &api.Throttle{Why: "the throttle query fails: 12.50 is out of range"}
	status := api.Status{Stores: stores, Pipelines: []api.Pipeline{{Name: "shop", Throttle: stores[0].Throttle}}}
	url := startServer(t, web.Config{Token: "s3cret"}, &reporter{status: status}, prometheus.NewRegistry())

	for _, path := range []string{"/", "/store?name=search", "/api/status", "/api/stores"} {
		for authorization, want := range map[string]bool{
			"":                  false,
			"Bearer wrong":      false,
			"Bearer s3cret":     true,
			basicAuth("s3cret"): true,
		} {
			got := request(t, http.MethodGet, url+path, authorization)
			if shown := strings.Contains(got.body, "is out of range"); got.code != http.StatusOK || shown != want {
				t.Errorf("%s with %q: got %d and the reason: %t, want 200 and %t",
					path, authorization, got.code, shown, want)
			}
		}
	}
}
