package main_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestStatus_SummarizesTenantsUnlessAsked(t *testing.T) {
	p := api.Pipeline{Name: "shop", State: "streaming"}
	for i := range 200 {
		p.Tables = append(p.Tables, fmt.Sprintf("tenant_%d.products", i))
	}
	full := api.Status{Cluster: api.Cluster{Leader: "a"}, Pipelines: []api.Pipeline{p}}
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		status := full
		if r.FormValue("tables") == "summary" {
			status = full.Summarized()
		}
		statusHandler(t, status)(w, r)
	})

	for flags, want := range map[string]string{
		"":             "tables: tenant_*.products (200 tables)\n",
		"--tables all": "tenant_199.products\n", "--json": `"tenant_199.products"`,
	} {
		got := runCommand(t.Context(), append([]string{"status", "--address", address}, strings.Fields(flags)...)...)
		if got.exit != 0 || !strings.Contains(got.stdout, want) {
			t.Errorf("%q: got %+v, want %q", flags, got, want)
		}
	}
}
