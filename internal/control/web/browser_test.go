//go:build browser

package web_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// screenshotDir holds the screenshots. `make page` prints its path at the end.
const screenshotDir = "../../../.cache/page"

// TestPage_WorksInBrowser opens the pages in Chromium, and checks what only a browser can: that the
// script runs under the page's Content-Security-Policy, and that a phone needs no horizontal
// scrolling. It keeps the screenshots for manual review.
func TestPage_WorksInBrowser(t *testing.T) {
	if err := os.MkdirAll(screenshotDir, 0o750); err != nil {
		t.Fatal(err)
	}

	hour := map[string][]api.Minute{}
	for ago := 59; ago >= 0; ago-- {
		at := time.Now().UTC().Truncate(time.Minute).Add(-time.Duration(ago) * time.Minute)
		for _, name := range []string{"shop", "billing"} {
			hour[name] = append(hour[name], api.Minute{
				Start: at, Messages: uint64(6000 * (60 + ago%17*ago%23)), Seconds: 60, Lag: float64(ago * ago % 90),
			})
		}
	}

	well := exampleStatus()
	well.Pipelines = well.Pipelines[:1]
	well.Pipelines[0].Uncaptured = nil
	well.Gaps = nil
	well.Backfills = well.Backfills[:1]
	well.Consumers = well.Consumers[:1]
	well.Delays = well.Delays[:2]
	well.Cluster.Nodes = well.Cluster.Nodes[:2]
	well.Stores = statusWithButtons().Stores[:1]
	well.Stores[0].Rejected, well.Stores[0].Warnings = nil, nil
	well.Stores[0].Verification.Missing = 0
	well.Pipelines[0].Topics = map[string]string{"public.order_lines": "orders"}

	many := exampleStatus()
	for i := range 10_000 {
		many.Pipelines[0].Tables = append(many.Pipelines[0].Tables,
			fmt.Sprintf("a_schema_with_a_long_name.and_a_table_with_a_longer_one_%05d", i))
		many.Delays = append(many.Delays, api.Delay{
			Topic: fmt.Sprintf("and_a_table_with_a_longer_one_%05d", i), DelayMS: 300000,
		})
	}

	charted := func(s api.Status) *reporter { return &reporter{status: s, hours: hour} }
	for _, view := range []struct {
		name, path string
		node       *reporter
	}{
		{"well", "/", charted(well)},
		{"first", "/", charted(firstStartStatus())},
		{"away", "/", charted(kafkaDownStatus())},
		{"trouble", "/", charted(statusWithButtons())},
		{"many", "/", charted(many)}, {"tables", "/tables", charted(many)},
		{"1-store", "/", healthyStores(1)}, {"1-store-trouble", "/", troubledStores(1)},
		{"40-stores", "/", healthyStores(40)}, {"40-stores-trouble", "/", troubledStores(40)},
		{"store-well", "/store?name=products", healthyStores(1)},
		{"store-trouble", "/store?name=products", troubledStores(40)},
		{"events", "/events", troubledStores(40)}, {"rates", "/tables?sort=rate", healthyStores(40)},
	} {
		site := serveFramed(t, startServer(t, web.Config{Token: "s3cret"}, view.node, prometheus.NewRegistry()))
		for _, scheme := range []string{"dark", "light"} {
			t.Run(view.name+"-"+scheme, func(t *testing.T) {
				got := openInBrowser(t, site+"/frame?path="+url.QueryEscape(view.path), view.name, scheme)
				if got != fitsAndRuns {
					t.Errorf("got %q, want %q: the page is no wider than the screen, and its script runs",
						got, fitsAndRuns)
				}
			})
		}
	}

	t.Run("twenty stores", fitTwentyStores)
	t.Run("over time", watchPagesOverTime)
	t.Run("scenes", readScenes)
	t.Run("read token", readWithReadToken)
	t.Run("login", logInOnStorePage)
	t.Run("buttons", pressButtons)
	t.Run("store", func(t *testing.T) { useStorePage(t, hour["shop"]) })
}

// fitsAndRuns is what /frame records of a page that fits both widths, and whose script runs.
const fitsAndRuns = "width 390, As of; width 1200, As of; "

// fitTwentyStores counts the stores that a small laptop shows without scrolling.
func fitTwentyStores(t *testing.T) {
	site := serveFramed(t, startServer(t, web.Config{Token: "s3cret"}, healthyStores(20), prometheus.NewRegistry()))

	got := openInBrowser(t, site+"/frame?path=/&screen=720", "20-stores", "light")
	if want := fitsAndRuns + "20 stores on the screen; "; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// logInOnStorePage answers the login's request for a password. The browser must then send the
// password by itself, although the page does not demand one.
func logInOnStorePage(t *testing.T) {
	site := serveFramed(t, startServer(t, web.Config{Token: "s3cret"}, troubledStores(1), prometheus.NewRegistry()))

	got := openInBrowser(t,
		site+"/frame?password=s3cret&path="+url.QueryEscape("/store?name=products"), "login", "light")
	if want := fitsAndRuns + "no query; SELECT; "; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// useStorePage explains a document whose values must stay as they are, and presses every button.
func useStorePage(t *testing.T, hour []api.Minute) {
	found := &record.Explanation{
		Query:    []byte(`{"name":"<b>cup</b>","id":9007199254740993}`),
		Stored:   []byte(`{"id":9007199254740993,"name":"mug"}`),
		Compared: true, Differs: true, Fields: []string{"name"},
	}
	r := &reporter{
		status: busyStore(), hours: map[string][]api.Minute{api.ChartKeyForStore("search"): hour},
		result: api.Result{Done: true, Text: "Done.", Explanation: found},
	}
	r.status.Stores[0].LagSeconds, r.status.Stores[0].WaitingFor = 75, record.OnTarget
	site := serveFramed(t, startServer(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry()))

	got := openInBrowser(t, site+"/frame?token=s3cret&path="+url.QueryEscape("/store?name=search"), "store", "light")
	want := `width 390, As of; width 1200, As of; Done. Fields that differ: name; { "id": 9007199254740993, "name": "&lt;b&gt;cup&lt;/b&gt;" }; ` +
		"Verify: Invalid token.; Verify: Done.; Rebuild: Done.; Pause: Done.;"
	got = strings.Join(strings.Fields(got), " ")
	if got != want || r.commands[0] != (api.ExplainDocument{Store: "search", ID: "42"}) {
		t.Errorf("got %q and the commands %v, want %q", got, r.commands, want)
	}
}

// pressButtons presses every button on a phone, the first one also with a wrong token.
func pressButtons(t *testing.T) {
	r := &reporter{status: statusWithButtons(), result: api.Result{Done: true, Text: "Done."}}
	site := serveFramed(t, loggedIn(t, startServer(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry())))
	got := openInBrowser(t, site+"/frame?path=/&token=s3cret", "buttons", "light")
	want := "width 390, As of; width 1200, As of; Resume billing: Invalid token.; Resume billing: Done.; " +
		"Retry: Done.; Repair: Done.; " +
		"Acknowledge: Done.; Resume: Done.; Cancel: Done.; Rebuild: Done.; Rebuild: Done.; "
	if got != want || len(r.commands) != 8 {
		t.Errorf("got %q and the commands %v, want %q and one command for each button", got, r.commands, want)
	}
}

// loggedIn returns the URL of a proxy that sends the token with each GET, as a browser does after
// the login.
func loggedIn(t *testing.T, node string) string {
	t.Helper()
	to, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}

	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		if r.In.Method == http.MethodGet {
			r.Out.SetBasicAuth("", "s3cret")
		}
	}})
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// frameScript measures the framed pages. With a screen's height it counts the visible stores, and
// with a password it logs in. With a token it presses the buttons, and leaves the last dialog open
// for the picture.
const frameScript = `
const note = (text) => document.querySelector("pre").append(text + "; ");
async function press(page, button, token) {
  page.getElementById("order").close();
  button.click();
  const form = page.querySelector("dialog[open] form"), outcome = page.getElementById("order-outcome");
  const answered = new Promise((resolve) => new MutationObserver(resolve).observe(outcome, { childList: true }));
  form.elements.token.value = token;
  form.elements.give.click();
  await answered;
  note(button.textContent + ": " + outcome.textContent);
}
async function explain(part, token) {
  const { elements } = part.querySelector("form"), outcome = part.querySelector("p");
  const answered = new Promise((resolve) => new MutationObserver(resolve).observe(outcome, { childList: true }));
  [elements.document.value, elements.token.value] = ["42", token];
  elements.give.click();
  await answered;
  note(outcome.textContent);
  note(part.querySelector("pre").textContent);
}
async function logIn(frame, password) {
  const shown = () => frame.contentDocument.querySelector("#query pre")?.textContent.slice(0, 6) ?? "no query";
  note(shown());
  const request = new XMLHttpRequest();
  request.open("GET", frame.contentDocument.querySelector("a.login").href, true, "anyone", password);
  await new Promise((resolve) => Object.assign(request, { onloadend: resolve }).send());
  await new Promise((resolve) => Object.assign(frame, { onload: resolve }).contentWindow.location.reload());
  note(shown());
}
const frames = [...document.querySelectorAll("iframe")], query = new URLSearchParams(location.search);
Promise.all(frames.map((frame) => new Promise((resolve) => Object.assign(frame, { onload: resolve, src: query.get("path") })))).then(async () => {
  for (const { contentDocument: page } of frames) {
    note("width " + page.documentElement.scrollWidth + ", " + page.getElementById("updated").textContent.slice(0, 5));
  }
  if (query.has("screen")) {
    const rows = [...frames[1].contentDocument.querySelectorAll(".stores tbody tr")];
    note(rows.filter((row) => row.getBoundingClientRect().bottom <= query.get("screen")).length + " stores on the screen");
  }
  if (query.has("password")) await logIn(frames[1], query.get("password"));
  const page = frames[0].contentDocument, buttons = () => page.querySelectorAll("button[data-path]");
  if (!query.has("token")) return;
  for (const part of frames[1].contentDocument.querySelectorAll("#explain")) await explain(part, query.get("token"));
  await press(page, buttons()[0], "wrong");
  for (let i = 0; i < buttons().length; i++) await press(page, buttons()[i], query.get("token"));
}).catch(note).finally(() => fetch("/finished"));
`

// serveFramed serves a node's pages together with /frame, which embeds one of them at phone and desktop
// width and records its measurements. The proxy allows framing for this purpose.
func serveFramed(t *testing.T, node string) string {
	t.Helper()
	to, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}

	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to) },
		ModifyResponse: func(r *http.Response) error {
			policy := r.Header.Get("Content-Security-Policy")
			r.Header.Set("Content-Security-Policy",
				strings.Replace(policy, "frame-ancestors 'none'", "frame-ancestors 'self'", 1))
			return nil
		},
	}
	mux := http.NewServeMux()
	mux.Handle("/", proxy)

	// Chromium exits once everything has loaded, so an image keeps loading until the script has
	// finished.
	finished := make(chan struct{}, 1)
	mux.HandleFunc("/finished", func(http.ResponseWriter, *http.Request) { finished <- struct{}{} })
	mux.HandleFunc("/held", func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-finished:
		case <-r.Context().Done():
		}
	})
	mux.HandleFunc("/frame", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!doctype html><style>body { margin: 0 } iframe { border: 0 }</style><link rel="icon" href="data:,">
<iframe width="390" height="2600"></iframe><iframe width="1200" height="2600"></iframe><pre></pre><img src="/held"><script>%s</script>`, frameScript)
	})

	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

// openInBrowser opens a URL in Chromium, takes a screenshot, and returns what /frame has recorded.
func openInBrowser(t *testing.T, address, name, scheme string) string {
	t.Helper()
	picture, err := filepath.Abs(filepath.Join(screenshotDir, name+"-"+scheme+".png"))
	if err != nil {
		t.Fatal(err)
	}

	preferred := map[string]string{"dark": "0", "light": "1"}[scheme]
	args := append(chromiumFlags(t), "--hide-scrollbars", "--enable-logging=stderr",
		"--blink-settings=preferredColorScheme="+preferred, "--window-size=1600,2600",
		"--screenshot="+picture, "--dump-dom", address)

	var said strings.Builder
	browser := exec.CommandContext(t.Context(), "chromium", args...)
	browser.Stderr = &said
	dom, err := browser.Output()
	if err != nil {
		t.Fatalf("running chromium, which Debian has as a package: %v\n%s", err, said.String())
	}

	for line := range strings.Lines(said.String()) {
		if strings.Contains(line, "CONSOLE") {
			t.Errorf("got the console message %s, want none", line)
		}
	}
	return between(t, string(dom), "<pre>", "</pre>")
}

func chromiumFlags(t *testing.T) []string {
	flags := []string{
		// Chromium contacts update servers unless all other host names are made unresolvable.
		"--disable-background-networking", "--disable-component-update",
		"--no-first-run", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		"--headless", "--disable-gpu", "--user-data-dir=" + t.TempDir(),
	}
	if os.Getuid() == 0 {
		flags = append(flags, "--no-sandbox")
	}
	return flags
}
