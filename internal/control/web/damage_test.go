package web_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

func TestDamage_AppearsInPageAndMetrics(t *testing.T) {
	repairAt := time.Date(2026, 11, 21, 10, 30, 0, 0, time.UTC)
	stores := []api.Store{{
		Name: "search", Pipeline: "shop", Table: "public.products", State: api.StoreFollowing,
		Damage: &api.Damage{
			Missing: 13, Sampled: 64, State: api.DamageWaiting, RepairAt: &repairAt, Examples: []string{"<7>"},
		},
		SpotChecks: &api.SpotChecks{AgeSeconds: 4, Sampled: 64, DamageFound: 2},
	}}

	status := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "streaming"}}, Stores: stores}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(web.StoreMetrics(func() []api.Store { return diagnosistest.Status(status).Stores }))
	url := startServer(t, web.Config{Token: "s3cret"}, &reporter{status: status}, registry)

	for path, wants := range map[string][]string{
		"/": {
			"Store search is damaged", "13 of 64 sampled documents",
			"starts at 10:30:00 UTC", "kafkasync store wait search --strict",
		},
		"/metrics": {
			`kafkasync_store_damaged{store="search"} 1`, `kafkasync_store_damage_total{store="search"} 2`,
			`kafkasync_store_spot_check_age_seconds{store="search"} 4`,
		},
	} {
		body := request(t, http.MethodGet, url+path, "Bearer s3cret").body
		for _, want := range wants {
			if !strings.Contains(body, want) {
				t.Errorf("%s: got %s, want %q in it", path, body, want)
			}
		}
	}
}
