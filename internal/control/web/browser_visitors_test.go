//go:build browser

package web_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

// readScenes reads each storeScene before and after the login, on each way to a node.
func readScenes(t *testing.T) {
	for _, way := range []string{"http", "https", "proxy"} {
		t.Run(way, func(t *testing.T) {
			running, stop := context.WithCancel(t.Context())
			defer stop()
			v := visitNode(running, t, way, web.Config{NodeID: "a", Token: "s3cret"})

			v.readScenes(false)
			v.cancelLogin()
			v.logIn()
			v.readScenes(true)

			v.open(v.site + "store?name=products")
			stop()
			v.awaitText("#stale", "This node does not respond")
			v.awaitText("#other-nodes", "b")
			v.expect(`$("#other-nodes").children.length === 1 && $("#other-nodes a").href.endsWith(":2/store?name=products")`)
		})
	}
}

// readWithReadToken logs in with http.read_token, which shows everything and changes nothing.
func readWithReadToken(t *testing.T) {
	for _, way := range []string{"https", "proxy"} {
		t.Run(way, func(t *testing.T) {
			v := visitNode(t.Context(), t, way, web.Config{NodeID: "a", Token: "s3cret", ReadToken: "reader"})

			v.call("Page.navigate", params{"url": v.site + "healthz"}, nil)
			v.awaitText("body", "ok")
			for _, try := range [][2]string{{"wrong", "401"}, {"reader", "200"}} {
				if got := v.answerPasswordDialog(v.site, try[0]); got != try[1] {
					t.Fatalf("with the password %s: got %s, want %s", try[0], got, try[1])
				}
			}

			v.readScenes(true)
			v.open(v.site + "store?name=products")
			v.click("#store button", 1)
			v.submit("dialog input", "reader")
			v.awaitText("#order-outcome", "Invalid token.")

			v.submit("dialog input", "s3cret")
			v.awaitText("#order-outcome", "Done.")
			v.awaitRefreshes()
			v.expect(`$("#stale").hidden && $("#query").innerText.includes("SELECT")`)

			if len(v.node.commands) != 1 {
				t.Errorf("got the commands %+v, want only the one with http.token", v.node.commands)
			}
		})
	}
}

// visitNode starts a browser, and node a of three, which runs until ctx ends. Node c is down.
func visitNode(ctx context.Context, t *testing.T, way string, cfg web.Config) *visit {
	v := &visit{tab: openTab(t), node: healthyStores(1)}
	v.node.result = api.Result{Done: true, Text: "Done."}
	v.node.status.Cluster = api.Cluster{Leader: "a", Nodes: []api.Node{
		{ID: "a", Address: "127.0.0.1:1", Role: "leader", Reachable: true},
		{ID: "b", Address: "127.0.0.1:2", Role: "follower", Reachable: true},
		{ID: "c", Address: "127.0.0.1:3", Role: "follower"},
	}}

	scheme := "http"
	if way == "https" {
		cfg.CertFile, cfg.KeyFile, _ = writeCertificate(t)
		scheme = way
	}

	address := serveUntil(ctx, t, cfg, v.node, prometheus.NewRegistry())
	v.site = scheme + "://" + address + "/"
	if way == "proxy" {
		v.site = serveUnderPrefix(t, address, new(atomic.Bool))
	}
	return v
}

func (v *visit) readScenes(loggedIn bool) {
	defer v.heal()

	for _, scene := range storeScenes() {
		v.change(scene.edit)
		v.leavePage()
		v.open(v.site + scene.path)
		scene.check(v.t, v.eval(`$("main").innerText`), loggedIn)
	}
}

// leavePage keeps the next open from taking the present page for the new one.
func (v *visit) leavePage() { v.eval(`$("footer")?.remove()`) }

// answerPasswordDialog returns the status of a request with a password, which the browser then
// remembers if it was right.
func (v *visit) answerPasswordDialog(address, password string) string {
	return v.eval(fmt.Sprintf(`new Promise((resolve) => {
		const request = new XMLHttpRequest();
		request.open("GET", %q, true, "anyone", %q);
		request.onloadend = () => resolve(String(request.status));
		request.send();
	})`, address, password))
}

// cancelLogin follows the link from the refusal back to the page.
func (v *visit) cancelLogin() {
	page := v.site + "store?" + url.Values{"name": {"products"}}.Encode()
	v.leavePage()
	v.open(page)

	v.followAndCancelPasswordDialog(v.eval(`$("a.login").href`))
	v.awaitText("#login", "Not logged in")
	v.click("#login a[rel=prev]", 1)
	v.await(fmt.Sprintf(`location.href === %q && $("#store") !== null`, page))
}

// followAndCancelPasswordDialog opens an address that asks for a password. It cannot use call,
// which skips the events that it has to answer.
func (b *tab) followAndCancelPasswordDialog(address string) {
	b.call("Fetch.enable", params{"handleAuthRequests": true, "patterns": []params{{"urlPattern": "*/login?*"}}}, nil)
	b.send("Page.navigate", params{"url": address})

	for {
		var event struct {
			Method string
			Params struct{ RequestID string }
		}
		text, err := b.answers.ReadBytes(0)
		if err == nil {
			err = json.Unmarshal(text[:len(text)-1], &event)
		}

		switch id := event.Params.RequestID; {
		case err != nil:
			b.t.Fatal(err)
		case event.Method == "Fetch.requestPaused":
			b.send("Fetch.continueRequest", params{"requestId": id})
		case event.Method == "Fetch.authRequired":
			b.call("Fetch.continueWithAuth", params{"requestId": id, "authChallengeResponse": params{"response": "CancelAuth"}}, nil)
			b.call("Fetch.disable", params{}, nil)
			return
		}
	}
}
