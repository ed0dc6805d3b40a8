package web_test

import (
	"fmt"
	"html"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

// manyTenants has 90 tenants with two tables each. The products of 30 tenants have an open gap.
func manyTenants() *reporter {
	p := api.Pipeline{Name: "shop", State: "streaming", Topics: map[string]string{}}
	var gaps []api.Gap

	for i := range 90 {
		for _, name := range []string{"orders", "products"} {
			table := fmt.Sprintf("tenant_%d.%s", i, name)
			p.Tables = append(p.Tables, table)
			p.Topics[table] = name
		}
		if i < 30 {
			gaps = append(gaps, api.Gap{Pipeline: "shop", Table: p.Tables[2*i+1], To: "9", Cause: "a lost slot"})
		}
	}
	return &reporter{status: api.Status{Pipelines: []api.Pipeline{p}, Gaps: gaps}}
}

func TestTablesPage_SummarizesTenantsAndLinksToTheirTables(t *testing.T) {
	rows := between(t, pageAt(t, "/tables", manyTenants()).body, "<tbody>", "</tbody>")

	for _, want := range []string{
		"tenant_*.products (30 tables) shop", "for example, tenant_0.products: changes from",
		"tenant_*.orders (90 tables) shop", "tenant_*.products (60 tables) shop",
	} {
		if got := textOf(rows); !strings.Contains(got, want) || strings.Count(rows, "<tr>") != 3 {
			t.Errorf("got %q, want three rows, and %q", got, want)
		}
	}

	link := html.UnescapeString(between(t, rows, `href="`, `"`))
	listed := between(t, pageAt(t, "/"+link, manyTenants()).body, "<tbody>", "</tbody>")
	if got := strings.Count(listed, "<tr>"); got != 90 {
		t.Errorf("%s: got %d rows, want the products of each tenant", link, got)
	}
}

func TestStatus_ListsEveryTableUnlessAskedForSummary(t *testing.T) {
	url := startServer(t, web.Config{}, manyTenants(), prometheus.NewRegistry())

	for query, listed := range map[string]bool{"": true, "?tables=summary": false} {
		body := request(t, http.MethodGet, url+"/api/status"+query, "").body
		if strings.Contains(body, "tenant_77.orders") != listed ||
			strings.Contains(body, `"tenant_*.orders": 90`) == listed {
			t.Errorf("%q: got %s, want the tables listed: %t", query, body, listed)
		}
	}

	if body := request(t, http.MethodGet, url+"/", "").body; !strings.Contains(body, ">180 tables</a>") {
		t.Errorf("got %s, want the overview to count every table", textOf(body))
	}
}
