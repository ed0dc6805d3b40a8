//go:build browser

package web_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// visit is a browser on the pages of a node whose cluster changes.
type visit struct {
	*tab

	site string // ends with a slash
	node *reporter
}

// watchPagesOverTime uses the pages on each way to a node.
func watchPagesOverTime(t *testing.T) {
	for _, way := range []string{"http", "https", "proxy"} {
		t.Run(way, func(t *testing.T) {
			v := &visit{tab: openTab(t), node: healthyStores(1)}
			v.node.result = api.Result{Done: true, Text: "Done.", Explanation: &record.Explanation{Reason: record.ReasonNoRow}}
			v.node.status.Cluster = api.Cluster{Leader: "a", Nodes: []api.Node{
				{ID: "a", Address: "127.0.0.1:1", Role: "leader", Reachable: true},
				{ID: "b", Address: "127.0.0.1:2", Role: "follower", Reachable: true},
			}}

			cfg, scheme := web.Config{Token: "s3cret"}, "http"
			if way == "https" {
				cfg.CertFile, cfg.KeyFile, _ = writeCertificate(t)
				scheme = way
			}

			running, stop := context.WithCancel(t.Context())
			defer stop()
			address := serveUntil(running, t, cfg, v.node, prometheus.NewRegistry())
			v.site = scheme + "://" + address + "/"

			var signedOut atomic.Bool
			if way == "proxy" {
				v.site = serveUnderPrefix(t, address, &signedOut)
			}

			v.logIn()
			v.loseLeader()
			v.mistypeToken()
			v.pauseByKeyboard()
			v.explainPastedID()
			v.measureButtonsOnPhone()
			v.selectText()

			if way == "proxy" {
				signedOut.Store(true)
				v.awaitText("#stale", "is not the status page")
				signedOut.Store(false)
				v.await(`$("#stale").hidden`)
			}

			stop()
			v.awaitText("#stale", "This node does not respond")
			v.expect(`!/All is well|in sync|streaming/.test(document.title + $("main").innerText)`)
			v.awaitText(`#other-nodes a[href="`+scheme+`://127.0.0.1:2/"]`, "b")
		})
	}
}

// serveUnderPrefix returns the URL of a proxy that serves a node under a prefix, and nothing else.
// While signedOut is set, the proxy answers with a page of its own.
func serveUnderPrefix(t *testing.T, node string, signedOut *atomic.Bool) string {
	proxy := http.StripPrefix("/ops/cdc", &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: node}) },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	})

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if signedOut.Load() {
			fmt.Fprint(w, "<!doctype html><main>Sign in</main>")
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL + "/ops/cdc/"
}

// change makes the node report an edited copy of its first status.
func (v *visit) change(edit func(*api.Status)) {
	status := v.node.status
	status.Stores = slices.Clone(status.Stores)
	status.Cluster.Nodes = slices.Clone(status.Cluster.Nodes)

	edit(&status)
	v.node.later.Store(&status)
}

func (v *visit) heal() { v.node.later.Store(nil) }

// awaitRefreshes waits until a request has been answered that began after this call.
func (v *visit) awaitRefreshes() {
	for range 2 {
		v.await(fmt.Sprintf(`$("#updated").textContent !== %q`, v.eval(`$("#updated").textContent`)))
	}
}

// logIn answers the request for a password, whose dialog a headless browser does not have.
func (v *visit) logIn() {
	v.open(v.site)
	v.open(v.eval(`$(".stores a").href`))
	v.awaitText("#query", "Log in")

	got := v.eval(`new Promise((resolve) => {
		const request = new XMLHttpRequest();
		request.open("GET", $("a.login").href, true, "anyone", "s3cret");
		request.onloadend = () => resolve(request.status + " " + new URL(request.responseURL).pathname);
		request.send();
	})`)
	if want := "200 " + v.eval("location.pathname"); got != want {
		v.t.Fatalf("after the login: got %s, want %s", got, want)
	}

	v.awaitText("#query", "SELECT")
	v.expect(`!$("a.login")`)
}

func (v *visit) loseLeader() {
	v.node.later.Store(leaderlessStatus())
	v.awaitText("#problems", "start or reconnect node a")
	v.expect(`$("#stale").hidden && !$("main").innerText.includes("in sync")`)

	v.open(v.site + "store?name=products")
	v.awaitText("#problems", "no leader can be elected")

	v.heal()
	v.awaitText("#store", "in sync")
	v.awaitText("#query", "SELECT")
}

func (v *visit) mistypeToken() {
	for _, token := range []string{"wrong", "ы3–cret"} {
		v.click("#store button", 1)
		v.submit("dialog input", token)
		v.awaitText("#order-outcome", "Invalid token.")
		v.click("button[name=leave]", 1)
	}

	v.awaitRefreshes()
	v.expect(`$("#query").innerText.includes("SELECT")`)
}

func (v *visit) pauseByKeyboard() {
	v.eval(`$("#store button:last-child").focus()`)
	v.pressEnter()
	v.awaitText("#order-title", "Pause")

	v.change(func(s *api.Status) { s.Stores[0].PausedSince = new(time.Now()) })
	v.submit("dialog input", "s3cret")
	v.awaitText("#order-outcome", "Done.")
	v.awaitText("#store", "Resume")

	v.eval(`$("button[name=leave]").focus()`)
	v.pressEnter()
	v.await(`document.activeElement.textContent === "Resume products"`)

	v.heal()
	v.awaitText("#store", "Pause")
}

func (v *visit) explainPastedID() {
	v.eval(`$("#explain input").value = " 100 "`)
	v.submit("#explain input[name=token]", "s3cret")
	v.awaitText("#explain p", "Done.")

	want := []api.Command{
		api.PauseStore{Store: "products"},
		api.ExplainDocument{Store: "products", ID: " 100 "},
		api.ExplainDocument{Store: "products", ID: "100"},
	}
	if !slices.Equal(v.node.commands, want) {
		v.t.Errorf("got the commands %+v, want %+v", v.node.commands, want)
	}
}

func (v *visit) measureButtonsOnPhone() {
	v.call("Emulation.setDeviceMetricsOverride", params{"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": true}, nil)
	defer v.call("Emulation.clearDeviceMetricsOverride", params{}, nil)

	v.await(`var [a, b] = [...$("#store .buttons").children].map((button) => button.getBoundingClientRect());
		a.height >= 44 && b.left - a.right >= 8`)
}

// selectText checks that a selection neither holds up a change, nor is lost to another one.
func (v *visit) selectText() {
	const command = "kafkasync run --node b"
	silent := func(what string) api.LastError {
		return api.LastErrorOf(new(kafkasync.Fault{Kind: faultkind.NodeSilent, What: what}).WithFix(step.Command(command)))
	}

	v.open(v.site)
	v.click("#verdict h2", 2)
	v.expect(`getSelection().toString().trim() === "All"`)

	v.change(func(s *api.Status) { s.Cluster.Nodes[1].LastError = silent("it does not respond") })
	v.awaitText("#verdict", "Node b does not respond")

	v.click("#verdict pre", 1)
	v.change(func(s *api.Status) {
		s.Cluster.Nodes[1].LastError = silent("it still does not respond")
	})
	v.awaitText("#verdict", "Node b still does not respond")
	v.expect(fmt.Sprintf(`getSelection().toString().trim() === %q`, command))

	v.heal()
	v.awaitText("#verdict", "All is well")
}
