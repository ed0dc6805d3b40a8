package e2e_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// Each node is killed and started in turn, behind a load balancer. The first is the only cluster
// manager, so it starts without the cluster's state.
func TestClusters_OpenSearchRollingRestart(t *testing.T) {
	tier.Set(t, tier.Clusters)
	devtest.InstallComponents(t, devstack.ComponentOpenSearch)

	var nodes [2]*devstack.OpenSearch
	for i := range nodes {
		node, err := devstack.StartOpenSearchNode(t.Context(), nodes[0])
		must(t, err)
		t.Cleanup(func() { must(t, node.Close()) })
		nodes[i] = node
	}

	var requests atomic.Int64
	balancer := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			to, _ := url.Parse(nodes[requests.Add(1)%2].URL()) // it is valid
			r.SetURL(to)
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	})
	t.Cleanup(balancer.Close)

	s := &searchFixture{
		t:        t,
		database: devtest.DatabaseOnPostgres(t, devtest.Postgres(t)),
		search:   searchIndex{balancer.URL, "products"},
	}
	execute(t, s.database, shopSchema)

	s.sandbox = newSandbox(t, plainBuild, "embedded", fmt.Sprintf("- {name: shop%d, source: {postgres: {url: %q}}}",
		lastID.Add(1), s.database))

	settings := filepath.Join(s.dir, "index.json")
	must(t, os.WriteFile(settings, []byte(`{"settings": {"number_of_shards": 4, "number_of_replicas": 1}}`), 0o600))
	s.write(t, s.text(t)+fmt.Sprintf("stores:\n- name: search\n  table: public.products\n"+
		"  query: |\n%s\n  opensearch: {url: %q, index: products, settings: %s}\n",
		indent(indent(shopQuery)), balancer.URL, settings))
	s.node = s.start(t)

	awaitGreen := func() {
		eventually(t, 3*time.Minute, func() string {
			_, err := (searchIndex{nodes[0].URL(), "_cluster"}).request(t.Context(), http.MethodGet,
				"/health?wait_for_status=green&wait_for_nodes=2", "")
			if err != nil {
				return err.Error()
			}
			return ""
		})
	}
	indexes := func() string {
		return searchIndex{balancer.URL, "_cat"}.mustRequest(t, http.MethodGet, "/indices/products-*?h=index,uuid", "")
	}

	s.awaitFollowing(t)
	awaitGreen()
	before := indexes()

	edits := 0
	for _, node := range nodes {
		must(t, node.Kill())
		var restart sync.WaitGroup
		var started atomic.Bool
		var err error
		restart.Go(func() {
			err = node.Start(t.Context())
			started.Store(true)
		})

		for ; !started.Load(); edits++ {
			execute(t, s.database,
				fmt.Sprintf("UPDATE products SET name = 'edit %[1]d' WHERE id = %[1]d %% 600 + 1", edits))
			sleep(t, 100*time.Millisecond)
		}

		restart.Wait()
		must(t, err)
		awaitGreen()
	}

	s.mustRun(t, "store", "wait", "search", "--timeout", "3m")
	s.awaitEqual(shopQuery)
	if after := indexes(); after != before {
		t.Errorf("got the indexes %q after %d edits, want only %q", after, edits, before)
	}
}
